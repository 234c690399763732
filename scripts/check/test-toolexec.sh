#!/bin/sh
# scripts/check/test.sh runs the compiler through this script (go test -toolexec), which makes tests compile up to a quarter
# faster. They need no debug information, because go test strips it anyway. The same flag in -gcflags would also apply
# to the product's packages, which could then no longer be reused from the cache of make build.
tool=$1
shift
case "$tool $*" in
  */compile\ *_test.go*) GOGC=off GOMEMLIMIT=1GiB exec "$tool" -dwarf=false "$@" ;;
  *) exec "$tool" "$@" ;;
esac
