#!/bin/sh
# sqlite.sh load JOURNAL_MODE SYNCHRONOUS | verify
#
# Transaction N adds a row and sets the database's user_version to N.
set -eu
case $1 in
load)
	{
		echo "PRAGMA journal_mode=$2; PRAGMA synchronous=$3; PRAGMA wal_autocheckpoint=20;"
		for n in $(seq 40); do
			echo "BEGIN; CREATE TABLE IF NOT EXISTS t(n INTEGER PRIMARY KEY, v);
				INSERT INTO t VALUES($n, printf('%.*c', $n * 150, 'x'));
				PRAGMA user_version=$n; COMMIT;"
			echo "SELECT 'ack $n';"
		done
	} | sqlite3 -bail db
	;;
verify)
	acked=0
	while read -r _ n; do acked=$n; done
	result=$(sqlite3 -bail db "PRAGMA synchronous=OFF; PRAGMA integrity_check;
		CREATE TABLE IF NOT EXISTS t(n INTEGER PRIMARY KEY, v);
		SELECT printf('%d intact rows, %d transactions, $acked acknowledged', intact, user_version)
		FROM pragma_user_version,
			(SELECT count(*) AS intact FROM t WHERE v = printf('%.*c', n * 150, 'x'))
		WHERE intact != user_version OR user_version < $acked")
	[ "$result" = ok ] || { echo "$result"; exit 1; }
	;;
esac
