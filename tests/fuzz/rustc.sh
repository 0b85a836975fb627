#!/bin/sh
# Compiler wrapper for building fuzz programs. It instruments the packages in FUZZ_PACKAGES, so that libFuzzer knows
# which code ran and which values were compared. All other packages are compiled as usual.
case " $FUZZ_PACKAGES " in
  *" ${CARGO_PKG_NAME:-none} "*)
    exec "$@" -Ccodegen-units=1 -Cpasses=sancov-module \
      -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
      -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares
    ;;
esac
exec "$@"
