#!/bin/sh
# redis.sh load APPENDFSYNC | verify
#
# Command N pushes a value onto a list. Halfway through, the AOF is rewritten.
set -eu
socket=$CRASH_DIR/../redis.sock
cli() { redis-cli -e -s "$socket" "$@"; }

redis-server --port 0 --unixsocket "$socket" --save '' --loglevel warning \
	--appendonly yes --appendfsync "${2:-no}" >&2 &
until [ "$(cli ping 2>/dev/null)" = PONG ]; do
	kill -0 $! 2>/dev/null || exit 1
	sleep 0.005
done

case $1 in
load)
	for n in $(seq 30); do
		cli rpush list "$(printf "%0$((n * 40))d" "$n")" >/dev/null
		echo "ack $n"
		[ "$n" != 15 ] || cli bgrewriteaof >/dev/null
	done
	while cli info persistence | grep -q aof_rewrite_in_progress:1; do sleep 0.05; done
	cli shutdown
	wait
	;;
verify)
	acked=$(wc -l)
	cli lrange list 0 -1 | awk -v acked="$acked" '
		NF && ($0 + 0 != ++n || length($0) != n * 40) { print "element " n " is wrong"; exit 1 }
		END { if (n < acked) { print n + 0 " elements, " acked " acknowledged"; exit 1 } }'
	;;
esac
