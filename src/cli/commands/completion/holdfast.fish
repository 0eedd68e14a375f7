# Completes command lines of holdfast in fish. Put it into ~/.config/fish/completions.

complete --command holdfast --no-files --keep-order \
    --arguments '(holdfast __complete (commandline -opc) (commandline -ct) 2>/dev/null)'
