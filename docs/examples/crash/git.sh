#!/bin/sh
# git.sh setup CORE_FSYNC | load | verify
set -eu
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
case $1 in
setup)
	git init -q -b main
	git config user.name test
	git config user.email test@example.com
	[ "$2" = default ] || git config core.fsync "$2"
	git commit -q --allow-empty -m 0
	;;
load)
	for n in 1 2 3; do
		seq "${n}00" >"file-$n"
		git add "file-$n"
		git commit -q -m "$n"
		echo "ack $(git rev-parse HEAD)"
	done
	;;
verify)
	git fsck --no-dangling --no-reflogs
	while read -r _ commit; do
		git merge-base --is-ancestor "$commit" HEAD || { echo "commit $commit was lost"; exit 1; }
	done
	;;
esac
