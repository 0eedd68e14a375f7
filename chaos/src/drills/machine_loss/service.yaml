# The drill appends `name`, `env`, `ports`, `placement` and `backup`.
role: drill
command: |
  set -e
  # The user postgres may have no access to the drill's directory, so it reaches the volumes
  # through descriptors.
  if [ "$(id -u)" = 0 ]; then
    chown postgres: data/ wal/
    as_user="setpriv --reuid postgres --regid postgres --init-groups"
  fi
  exec 8< wal 9< data
  cd /
  export PGDATA=/proc/self/fd/9/db
  if [ ! -d $PGDATA ]; then
    $as_user sh -c 'echo "$PGPASSWORD" | "$PGBIN/initdb" --waldir /proc/self/fd/8/wal \
      --wal-segsize 1 --data-checksums --auth scram-sha-256 --pwfile /dev/stdin'
  fi
  # The copy of a running server has its lock file, whose pid may be in use on another machine.
  rm -f $PGDATA/postmaster.pid
  exec $as_user "$PGBIN/postgres" -h "$HOLDFAST_HOST" -p "$PORT_MAIN" -k ''
resources: {cpus: 1, mem: 512MiB}
volumes:
  - {name: data, size: 256MiB}
  - {name: wal, size: 256MiB}
ready: {command: '"$PGBIN/pg_isready" -q -h "$HOLDFAST_HOST" -p "$PORT_MAIN"'}
stop: {signal: SIGINT}
