#compdef holdfast
# Completes command lines of holdfast in zsh. Source it, or put it as _holdfast into your $fpath.

_holdfast() {
    # The one that is typed, unless that is another name for it.
    local program=$words[1] line value
    local -a before=("${(@)words[1,CURRENT-1]}") found folders
    whence -p -- $program >/dev/null || program=holdfast
    for line in "${(@f)$($program __complete "${(@)before}" "$PREFIX" 2>/dev/null)}"; do
        value=${line%%$'\t'*}
        [[ -n $value ]] || continue
        if [[ $value == */ ]]; then
            folders+=("$value")
        else
            found+=("${value//:/\\:}:${line#*$'\t'}")
        fi
    done
    (( $#folders )) && compadd -S '' -- $folders
    (( $#found )) && _describe holdfast found
}

if [[ ${funcstack[1]} == _holdfast ]]; then
    _holdfast "$@"
else
    compdef _holdfast holdfast
fi
