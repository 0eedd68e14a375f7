name: postgres
role: db
env:
  PGHOST: 127.0.0.1
  PGUSER: postgres
  PGPASSWORD: change-me  # set at the first start
command: |
  set -e
  PATH=$(ls -dv /usr/lib/postgresql/*/bin | tail -n 1):$PATH

  # PostgreSQL refuses to run as root. The user postgres may have no access to the agent's work
  # directory (below /root, for example), so it reaches its files through a descriptor.
  mkdir -p data/postgres
  if [ "$(id -u)" = 0 ]; then
    chown postgres: data/postgres
    as_user="setpriv --reuid postgres --regid postgres --init-groups"
  fi
  exec 9< data/postgres
  cd /
  dir=/proc/self/fd/9

  # The rename keeps an interrupted initdb from being taken for a database.
  if [ ! -d $dir/db ]; then
    rm -rf $dir/new
    $as_user sh -c 'echo "$PGPASSWORD" | initdb -D "$0" -U "$PGUSER" -E UTF8 \
      --auth scram-sha-256 --pwfile /dev/stdin' $dir/new
    mv $dir/new $dir/db
  fi

  # On SIGTERM, PostgreSQL waits for its clients to leave. SIGINT disconnects them.
  $as_user postgres -D $dir/db -h "$PGHOST" -p "$PORT_MAIN" -k '' &
  trap 'kill -INT $!; wait $!; exit' TERM
  wait $!
resources: {cpus: 1, mem: 512MiB}
ports: [main]
volumes:
  - {name: data, path: data, size: 1GiB}
health: {command: pg_isready -q -p $PORT_MAIN}
