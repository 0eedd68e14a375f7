# Completes command lines of holdfast in bash. Source it, or put it where bash-completion looks.

_holdfast() {
    # Bash breaks words at : and =, too. Only a blank ends a word here.
    local rest=${COMP_LINE:0:COMP_POINT} words=() word place
    for ((place = 0; place <= COMP_CWORD; place++)); do
        if ((place == 0)) || [[ $rest == [[:space:]]* ]]; then
            words+=('')
        fi
        rest=${rest#"${rest%%[![:space:]]*}"}
        word=${COMP_WORDS[place]}
        ((place == COMP_CWORD)) && word=$rest
        words[${#words[@]} - 1]+=$word
        rest=${rest#"$word"}
    done
    # The one that is typed, unless that is another name for it.
    local found IFS=$'\n' program
    program=$(type -P -- "$1") || program=holdfast
    found=($("$program" __complete "${words[@]}" 2>/dev/null))
    found=("${found[@]%%$'\t'*}")
    # What bash replaces begins behind the last : or =.
    word=${words[${#words[@]} - 1]}
    COMPREPLY=("${found[@]#"${word%"${word##*[:=]}"}"}")
    if [[ ${#found[@]} == 1 && ${found[0]} == *[/=] ]]; then
        compopt -o nospace 2>/dev/null
    fi
}

complete -F _holdfast holdfast
