#!/bin/sh
# Handles one job, whose payload is a number. Usage: narad work jobs -- sh handle.sh
set -eu
n=$(cat)
case $n in
-*) echo "bad job" >&2; exit 1 ;;            # it is retried
*[!0-9]*) echo "not a job" >&2; exit 65 ;;   # no retry can help
esac
echo "job $n done in delivery $NARAD_JOB_DELIVERY_COUNT"
