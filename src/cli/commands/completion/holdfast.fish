# Fish completion for holdfast. Install it in ~/.config/fish/completions.

complete --command holdfast --no-files --keep-order \
    --arguments '(holdfast __complete (commandline -opc) (commandline -ct) 2>/dev/null)'
