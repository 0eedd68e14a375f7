#!/bin/bash
# The command of each owner. It appends rows to its volumes, and reports each to the journal.
# With ROWS, it ends after that many.
[ "$RELEASE" != broken ] || exit 3
# A clone has the rows of another owner.
[[ $HOLDFAST_INSTANCE != clone-* ]] || exec sleep infinity
id=$$-$SRANDOM
report() { echo "$1 $id ${*:2}" >>"$JOURNAL"; }

# A reported row must survive a power cut. The signal of a stop may also reach `sync`.
persist() { until sync "$1/rows" "$1/"; do (($? > 128)) || exit 4; done; }

: >>main/rows
# A full disk may have taken only a part of the last row, and a power cut may leave zeros for it.
[ -z "$(tail -c 1 main/rows | tr '\0' x)" ] ||
  truncate -s "-$(tail -n 1 main/rows | wc -c)" main/rows
persist main
mapfile -t rows <main/rows
count=${#rows[@]} newest=0@none
((count == 0)) || newest=${rows[-1]}

# A stop takes a few more rows, so a copy that is made too early lacks them.
final=${ROWS:+$((count + ROWS))}
trap '[ -n "$final" ] || { report signalled; final=$((count + 4)); }' TERM
report started "$HOLDFAST_INSTANCE" "$MESOS_TASK_ID" "${MESOS_AGENT_ENDPOINT%:*}" \
  $PPID "$count" "$newest" "$RELEASE" "$TOKEN"
# This gives a throttled move something to copy.
head -c 131072 /dev/urandom >main/padding
# A read from this pipe pauses without a child process.
mkfifo serving
while [ -z "$final" ] || ((count < final)); do
  count=$((count + 1))
  for volume in main extra; do
    [ -d $volume ] || continue
    echo "$count@$id" >>$volume/rows || exit 4
    persist $volume
  done
  report wrote $count
  read -rt 0.2 <>serving || true
done
