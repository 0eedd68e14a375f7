# Counts seconds in a persistent volume, and records each start in data/history. Needs only sh.
#
#   holdfast service apply -f examples/counter.yaml --wait
#   holdfast task logs -f counter-0
name: counter
role: demo
command: |
  count=$(cat data/count 2>/dev/null)
  echo "$HOLDFAST_INSTANCE started at ${count:=0}" >> data/history
  echo $$ > pid
  while :; do
    count=$((count + 1))
    echo $count > data/next && mv data/next data/count
    echo $count
    sleep 1
  done
resources: {cpus: 0.1, mem: 64MiB}
volumes:
  - {name: data, path: data, size: 64MiB}
health: {command: test -s pid && test -s data/count}
