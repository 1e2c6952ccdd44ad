"""`mapping_master.py DIRECTORY FILE` works like a message broker: it writes each row into a mapped,
preallocated file of 160 MiB and calls msync. It prints its progress like the test master in C++."""

import mmap
import os
import sys

from rocksdict import Rdict, WriteOptions

SIZE = 160 << 20
ROW_BYTES = 70_000

database = Rdict(sys.argv[1])
synced = WriteOptions()
synced.sync = True
database.put("index", "built", synced)
file = os.open(sys.argv[2], os.O_RDWR | os.O_CREAT)
if os.fstat(file).st_size < SIZE:
    os.ftruncate(file, SIZE)
log = mmap.mmap(file, SIZE)
row = 0
while log[row * ROW_BYTES : row * ROW_BYTES + 8] == b"%8d" % (row + 1):
    row += 1
print(f"open {row}", flush=True)
while True:
    log[row * ROW_BYTES : row * ROW_BYTES + 8] = b"%8d" % (row + 1)
    log.flush()
    row += 1
    print(f"ack {row} ", flush=True)
