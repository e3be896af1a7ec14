# Shared by the scripts beside it; sourced, never run.
#
#   say TEXT ...           a line of progress, on standard output
#   die TEXT ...           a message on standard error, exit 1
#   cpus                   how many jobs to build with
#   run_group LIMIT CMD... runs CMD in a session and process group of its own, for at most LIMIT
#                          seconds; what it leaves behind in the group is ended, by the group's id,
#                          before this returns. Its result is in $group_rc (124 or 137: the limit
#                          was reached). A LIMIT of 0 is none.
#   end_group              ends the group that run_group is waiting for, for use in a trap
#   show_progress CMD...   on a terminal, keeps showing what CMD prints, and the seconds so far, on
#                          one line; nothing while CMD prints nothing
#   end_progress           removes that line; call it before other output, and in a trap
#   check_processor        fails if the embedded engine cannot run here, and says why and what helps

me=scripts/${0##*/}

say()
{
    printf '%s\n' "$*"
}

die()
{
    printf '%s: %s\n' "$me" "$*" >&2
    exit 1
}

cpus()
{
    nproc 2>/dev/null || echo 2
}

# Whether there is an engine to download for this platform.
engine_is_packaged()
{
    [ "$(uname -sm)" = 'Linux x86_64' ] && getconf GNU_LIBC_VERSION >/dev/null 2>&1
}

# Tests name another file in CPUINFO. A file without flags, as under an emulator, proves nothing.
check_processor()
{
    if ! engine_is_packaged; then
        say "The embedded engine needs x86-64 and glibc, but this machine is $(uname -sm)."
    elif grep -s '^flags' "${CPUINFO:-/proc/cpuinfo}" | grep -qvw avx2; then
        say "The embedded engine needs a processor with AVX2, which this one lacks."
        say "In a virtual machine, choose the CPU type \"host\", or ask your provider for it."
    else
        return 0
    fi
    say "Without the engine, reports need your own ClickHouse (the setting clickhouse_url)."
    say "The history and uploads work anyway. See \"The processor\" in docs/install.md."
    return 1
}

group_pid=
group_rc=0

run_group()
{
    group_limit=$1
    shift
    # A background child of a script leads no group, so setsid does not fork: its pid is the group's
    # id.
    setsid timeout --kill-after=10 "$group_limit" "$@" </dev/null &
    group_pid=$!
    group_rc=0
    wait "$group_pid" || group_rc=$?
    end_group
}

# What is asked to end has 5 seconds to end its own children, which may be in groups of theirs.
end_group()
{
    if [ -n "$group_pid" ] && kill -TERM "-$group_pid" 2>/dev/null; then
        group_tenths=0
        while [ "$group_tenths" -lt 50 ] && kill -0 "-$group_pid" 2>/dev/null; do
            sleep 0.1
            group_tenths=$((group_tenths + 1))
        done
        kill -KILL "-$group_pid" 2>/dev/null || :
    fi
    group_pid=
}

progress_pid=

# The loop runs for as long as a file exists, because a signal to a new subshell can get lost.
show_progress()
{
    [ -t 1 ] && [ "${TERM:-}" != dumb ] || return 0
    progress_file=$(mktemp)
    (
        began=$(date +%s) tenths=0
        while sleep 0.1 && [ -e "$progress_file" ] && kill -0 "$$" 2>/dev/null; do
            tenths=$((tenths + 1))
            if [ $((tenths % 5)) -eq 0 ] && progress=$("$@") && [ -n "$progress" ]; then
                printf '\r  %.68s, %d s\033[K' "$progress" $(($(date +%s) - began))
            fi
        done
    ) &
    progress_pid=$!
}

end_progress()
{
    if [ -n "$progress_pid" ]; then
        rm -f "$progress_file"
        wait "$progress_pid" || :
        printf '\r\033[K' 2>/dev/null || : # the terminal may be gone
    fi
    progress_pid=
}

# The first source of this machine's apt that carries its own release, in either of apt's two forms.
mirror()
{
    release=$(. /etc/os-release && echo "$VERSION_CODENAME")
    cat /etc/apt/sources.list.d/*.sources 2>/dev/null | awk -v suite="$release" '
        /^URIs:/ { uri = $2 }
        /^Suites:/ { for (i = 2; i <= NF; i++) if ($i == suite) { print uri; exit } }'
    cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null | sed 's/\[[^]]*\]//' |
        awk -v suite="$release" '$1 == "deb" && $3 == suite { print $2; exit }'
}
