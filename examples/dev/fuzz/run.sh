#!/bin/bash
# Fuzzes each target for SECONDS with libFuzzer, on a stable compiler: run.sh SECONDS [TARGET...]
# The target `parsers` stands for all but kube-store's decoders. Without a target, all run. A finding fails the run.
#
# FUZZ_DIR holds the build, corpora, logs and findings (default: ~/.cache/kube-fuzz). To replay a finding:
#     FUZZ_TARGET=cel $FUZZ_DIR/debug/fuzzer FILE
# The build is not optimized. For runs of hours, set CARGO_PROFILE_DEV_OPT_LEVEL=2.
set -euo pipefail
[[ ${1:-} =~ ^[1-9][0-9]*$ ]] || { echo "usage: $0 SECONDS [TARGET...]" >&2; exit 2; }
seconds=$1
shift
dir=$(realpath -m "${FUZZ_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/kube-fuzz}")
cd "$(dirname "$0")/libfuzzer"

targets=()
features=()
[ $# -gt 0 ] || features=(--features store)
for target in "$@"; do
    if [ "$target" = parsers ]; then
        mapfile -t -O ${#targets[@]} targets < <(basename -s .rs ../src/targets/*.rs)
    else
        targets+=("$target")
        [ -f "../src/targets/$target.rs" ] || features=(--features store)
    fi
done

command -v c++ >/dev/null || { apt-get update -qq && apt-get install -qqy g++; }
# Fuzz the versions of the dependencies that the workspace uses.
cp ../../../../Cargo.lock .
RUSTC_WRAPPER=$PWD/instrument cargo build --quiet --target-dir "$dir" "${features[@]}"

mkdir -p "$dir"/{findings,logs}
all=$(FUZZ_SEEDS=$dir/corpus "$dir/debug/fuzzer")
[ $# -gt 0 ] || mapfile -t targets <<<"$all"

status=0
for target in "${targets[@]}"; do
    log=$dir/logs/$target.log
    if FUZZ_TARGET=$target "$dir/debug/fuzzer" "$dir/corpus/$target" -max_total_time="$seconds" \
        -timeout=120 -artifact_prefix="$dir/findings/$target-" >"$log" 2>&1; then
        echo "ok $target: $(grep -a DONE "$log")"
    else
        grep -av "^#" "$log" | tail -n 100
        echo "FAILED $target: see $log"
        status=1
    fi
done
exit $status
