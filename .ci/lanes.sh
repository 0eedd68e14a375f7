# shellcheck shell=bash disable=SC2154 # `.ci/lib.sh` sets `scratch`.
# Runs the steps of `.ci/step` one after another or in parallel lanes, and records their times.

minutes() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

# lane STEP...: runs the steps in order, until one fails.
lane() {
  local name began result=ok
  for name in "$@"; do
    step "$name"
    began=$SECONDS
    # Bash makes background jobs ignore these signals, which tests send to their own processes.
    env --default-signal=INT,QUIT .ci/step "$name" || result=FAILED
    printf '%-14s %6s %6s  %s\n' "$name" "$(minutes $began)" "$(minutes $((SECONDS - began)))" \
      $result >>"$scratch/times"
    [ $result = ok ] || return 1
  done
}

# lanes 'STEP...'...: runs the lanes in parallel. Prints the output of those that fail last.
lanes() {
  local names steps failed=()
  local -A pids
  for names in "$@"; do
    read -ra steps <<<"$names"
    lane "${steps[@]}" >"$scratch/$names.out" 2>&1 &
    pids[$names]=$!
  done
  for names in "$@"; do
    if wait "${pids[$names]}"; then cat "$scratch/$names.out"; else failed+=("$scratch/$names.out"); fi
  done
  [ ${#failed[@]} = 0 ] || { cat "${failed[@]}" && return 1; }
}

print_times() {
  [ -e "$scratch/times" ] || return 0
  printf '\n%-14s %6s %6s  %s\n' STEP START TIME RESULT
  sort -k2b,2V "$scratch/times"
  printf '%-21s %6s\n' total "$(minutes $SECONDS)"
}
