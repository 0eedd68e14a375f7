# shellcheck shell=bash
# Applies `tests/commands.txt`. `tests/run` sources this file from the root of the repository.

# classify: reads lines `PROGRAM TEST ...`, and puts the set of each test in front, or `none`.
classify() {
  awk 'NR == FNR { if ($1 ~ /^[a-z]/) { set[NR] = $1; program[NR] = $2; prefix[NR] = $3 }; next }
    { found = "none"; longest = -1
      for (i in set) {
        size = length(prefix[i])
        if (program[i] == $1 && substr($2, 1, size) == prefix[i] && size > longest) {
          found = set[i]; longest = size
        }
      }
      print found, $0 }' tests/commands.txt -
}

# list_tests: prints `SET PROGRAM TEST` for each test, and adds `system` if it is ignored. It reads
# the sources, because building every program takes minutes. Relies on rustfmt.
list_tests() {
  # shellcheck disable=SC2016 # The variables are awk's.
  find agent chaos client common master proto raft src tests ui -name node_modules -prune -o \
    -name '*.rs' -exec awk '
      FNR == 1 {
        if (!match(FILENAME, /(^|\/)src\//)) match(FILENAME, /(^|\/)tests\/[^\/]*\/?/)
        program = substr(FILENAME, 1, RSTART + RLENGTH - 1); path = substr(FILENAME, RSTART + RLENGTH)
        if (!RSTART) program = FILENAME
        sub(/\/$/, "", program); sub(/^(lib|main)\.rs$/, "", path); sub(/(\/mod)?\.rs$/, "/", path)
        gsub(/\//, "::", path); inline = ""
      }
      /^(pub[(a-z)]* )?mod .* [{]$/ { inline = $(NF - 1) "::" }
      /^}/ { inline = "" }
      /^ *#\[(tokio::)?test[](]/ { is_test = 1 }
      /^ *#\[ignore/ { kind = " system" }
      is_test && !/^ *\/\// && match($0, /fn [a-z0-9_]+/) {
        print program, path inline substr($0, RSTART + 3, RLENGTH - 3) kind
        is_test = 0; kind = ""
      }' {} + | LC_ALL=C sort | classify
}

# short_targets src|tests: prints cargo's flags for the short run's unit tests or linked programs.
short_targets() {
  local program
  while read -r program; do
    [[ /$program/ == */$1/* ]] || continue
    sed -n '0,/^name = /s/^name = "\(.*\)"/--package=\1/p' "${program%"$1"*}Cargo.toml"
    if [ "$1" = src ]; then echo --lib; else echo "--test=$(basename "$program" .rs)"; fi
  done < <(awk '$1 == "short" { print $2 }' tests/commands.txt) | sort -u
}
