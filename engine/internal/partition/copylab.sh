#!/bin/sh
# Copies the engine's test lab into this package. ../../lab_test.go says why.
set -eu
for name in lab_test.go cluster_lab_test.go; do
	{
		printf '// Code generated from ../../%s. DO NOT EDIT.\n\n' "$name"
		printf 'package partition_test\n'
		tail -n +2 "../../$name"
	} >"$name"
done
