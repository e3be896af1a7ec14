# Bash completion for tallyman. make install fills in the table from the program's --help.
_tallyman()
{
    local -A following=(
        # @COMMANDS@
    )
    local command=tallyman current=$2 previous=$3 word IFS=' '
    COMPREPLY=()
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        [[ -z ${following["$command $word"]+known} ]] || command+=" $word"
    done
    # An empty reply makes bash complete file names.
    [[ $previous != = && " ${following[$command]} " != *" $previous= "* ]] || return 0
    for word in ${following[$command]}; do
        if [[ $word == "$current"* && ($word != -* || $current == -*) ]]; then
            COMPREPLY+=("${word%=}")
        fi
    done
}
complete -o default -F _tallyman tallyman
