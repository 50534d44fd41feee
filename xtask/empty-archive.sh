#!/bin/sh
# Stands in for `ar OPTIONS ARCHIVE OBJECT...` in a build that is only type-checked.
: >"$2"
