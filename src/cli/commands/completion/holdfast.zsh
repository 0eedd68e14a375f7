#compdef holdfast
# Zsh completion for holdfast. Source this file, or install it as _holdfast in your $fpath.

_holdfast() {
    # Run the program as typed, unless it is an alias.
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
