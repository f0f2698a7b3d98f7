#!/bin/sh
# lmdb.sh setup | load | verify
#
# Each mdb_load is one transaction. LMDB reads through mmap and commits with an O_DSYNC write.
set -eu
put() { printf "key-%02d\n%0$(($1 * 200 + 1))d\n" "$1" "$1" | mdb_load -T .; }
case $1 in
setup) put 0 ;;
load) for n in $(seq 30); do put "$n" && echo "ack $n"; done ;;
verify)
	acked=$(wc -l)
	mdb_dump -p . | awk -v acked="$acked" '
		/^ [0-9]/ { if ($1 + 0 != n || length($1) != n * 200 + 1) { print "value " n " is wrong"; exit 1 }; n++ }
		END { if (n <= acked) { print n - 1 " transactions, " acked " acknowledged"; exit 1 } }'
	;;
esac
