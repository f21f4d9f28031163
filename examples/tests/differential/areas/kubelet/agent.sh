#!/bin/sh
# The program of every container. It writes what it sees and what happens to it to /report, and runs the commands
# that the scenario sends through a pipe.
# Usage: agent run NAME ON_STOP FIRST_COMMAND [WORD...], or for a probe or hook: agent KIND NAME RESULT [WORD...]
kind=$1; name=$2; behaviour=$3; shift 3
report=/report/$name
initial_umask=$(umask)
umask 0
PATH=/bin

section() { printf '\n## %s\n' "$1"; }
record() { echo "$1" >>"$report.journal"; }

describe_process() {
    section environment; cat /proc/$$/environ
    section process; grep -E '^(Uid|Gid|Groups|NoNewPrivs|Seccomp):' /proc/$$/status
    printf '%s\n' "umask: $initial_umask" "folder: $PWD" "first: $(($$ == 1))"
    section capabilities; grep ^Cap /proc/$$/status
    section mounts; cat /proc/$$/mountinfo
    section settings
    grep -s '' /proc/sys/kernel/hostname /proc/sys/kernel/shm_rmid_forced /proc/self/oom_score_adj \
        /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range \
        /proc/sys/net/ipv4/ip_local_port_range /etc/hostname /etc/hosts /etc/resolv.conf \
        /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/cpu/cpu.shares /sys/fs/cgroup/cpu/cpu.cfs_quota_us \
        /sys/fs/cgroup/memory.max /sys/fs/cgroup/cpu.max
}

list_files() {
    section modes
    find -L /mnt /data /var/run/secrets -name '..*' -prune -o -exec stat -Lc '%n:%A %u %g' {} +
    stat -c '%n:%A %u %g' / . /tmp /dev/* /etc/*
    section contents
    find -L /mnt /data -name '..*' -prune -o -type f ! -name token -exec grep -H '' {} +
}

describe_files() { list_files 2>/dev/null >"$report.new"; mv -f "$report.new" "$report.files"; busybox rm -f "$report.requested"; }

# The kernel kills an ephemeral container when the first process of its target exits.
wait_for_debug() {
    for _ in $(seq 20); do
        grep -qsx up-debug /proc/[0-9]*/comm || return
        sleep 0.5
    done
}

stop() {
    record "$1"
    [ "$behaviour" = ignore ] && return

    # The delay would let a sidecar that is stopped too early come first.
    sleep 0.2
    [ "$name $$" = "app1 1" ] && [ -e /report/graceful ] && wait_for_debug
    echo "$name" >>/report/stopped
    exit "$behaviour"
}

run() {
    # A signal waits until the report is complete.
    early_signal=
    trap 'early_signal=TERM' TERM
    trap 'early_signal=USR1' USR1
    record start
    [ -t 1 ] && record terminal
    { section arguments; printf '<%s>' "$@"; describe_process; } >"$report.process"
    describe_files
    echo "$name has started"

    trap 'stop TERM' TERM
    trap 'stop USR1' USR1
    [ -z "$early_signal" ] || stop "$early_signal"
    eval "$1"

    echo $$ >"$report.pid"
    printf '%s' "up-$name" >/proc/$$/comm
    exec 3<>"$report.pipe"
    while :; do read -r command <&3 && eval "$command"; done
}

is_up() { read -r pid <"$report.pid" && read -r title <"/proc/$pid/comm" && [ "$title" = "up-$name" ]; } 2>/dev/null

handle() {
    until is_up; do sleep 0.3; done
    [ -s "$report.$kind" ] || printf '%s\n' "words: $*" "identity: $(id)" "folder: $PWD" "A: $A" >"$report.$kind"
    [ "$kind" = preStop ] && record preStop

    case $behaviour in
    fail) echo "not well"; exit 1 ;;
    fail-first) [ "$(grep -c start "$report.journal")" -gt 1 ] || { echo "not yet" >&2; exit 2; } ;;
    esac
    exit 0
}

if [ "$kind" = run ]; then run "$@"; else handle "$@"; fi
