"""Handles one job. Usage: narad work jobs -- python3 handle.py"""
import json, os, sys

try:
    n = int(json.load(sys.stdin)["n"])
except (ValueError, KeyError, TypeError) as error:
    print("not a job:", error, file=sys.stderr)
    sys.exit(65)  # no retry can help
if n < 0:
    sys.exit("bad job")  # it is retried, as after an exception
print(f"job {n} done in delivery {os.environ['NARAD_JOB_DELIVERY_COUNT']}")
