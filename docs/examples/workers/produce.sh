#!/bin/sh
# Sends one job. Usage: sh produce.sh NUMBER
printf %s "$1" | narad pub jobs -f -
