"""`binding_master.py DIRECTORY` writes and syncs rows, and prints its progress like the test master
in C++."""

import sys

from rocksdict import Rdict, WriteOptions

database = Rdict(sys.argv[1])
synced = WriteOptions()
synced.sync = True
row = 0
while f"row{row + 1}" in database:
    row += 1
print(f"open {row}", flush=True)
while True:
    row += 1
    database.put(f"row{row}", "value", synced)
    print(f"ack {row} ", flush=True)
