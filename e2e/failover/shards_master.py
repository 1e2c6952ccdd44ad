"""`shards_master.py DIRECTORY COUNT` creates a database for each row and keeps the last COUNT of
them. It prints its progress like the test master in C++."""

import os
import shutil
import sys

from rocksdict import Options, Rdict, WriteOptions

directory, count = sys.argv[1], int(sys.argv[2])
synced = WriteOptions()
synced.sync = True
os.makedirs(directory, exist_ok=True)


def path_of(number):
    return f"{directory}/{number}"


def open_shard(number):
    print(f"shard {number}", flush=True)
    return Rdict(path_of(number))


numbers = sorted(int(name) for name in os.listdir(directory))
shards = {number: open_shard(number) for number in numbers[-count - 1 :]}
row = max((number for number, shard in shards.items() if "row" in shard), default=0)
for number in range(max(1, row - count + 2), row + 1):
    assert shards[number]["row"] == number, f"shard {number} lacks its row"
print(f"open {row}", flush=True)
while True:
    row += 1
    if row not in shards:
        shards[row] = open_shard(row)
    shards[row].put("row", row, synced)
    print(f"ack {row} ", flush=True)
    for number in [each for each in map(int, os.listdir(directory)) if each <= row - count]:
        if number in shards:
            shards.pop(number).close()
        Rdict.destroy(path_of(number), Options())
        shutil.rmtree(path_of(number), ignore_errors=True)
