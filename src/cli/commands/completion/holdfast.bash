# Bash completion for holdfast. Source this file, or install it for bash-completion.

_holdfast() {
    # Bash also splits words at : and =. Rejoin them, so that only whitespace ends a word.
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
    # Run the program as typed, unless it is an alias.
    local found IFS=$'\n' program
    program=$(type -P -- "$1") || program=holdfast
    found=($("$program" __complete "${words[@]}" 2>/dev/null))
    found=("${found[@]%%$'\t'*}")
    # Bash replaces only the text after the last : or =.
    word=${words[${#words[@]} - 1]}
    COMPREPLY=("${found[@]#"${word%"${word##*[:=]}"}"}")
    if [[ ${#found[@]} == 1 && ${found[0]} == *[/=] ]]; then
        compopt -o nospace 2>/dev/null
    fi
}

complete -F _holdfast holdfast
