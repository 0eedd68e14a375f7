# Three PostgreSQL servers under Patroni, for tests/cluster/services/hosts.rs. The test adds `env`:
# ETCD is the address of etcd, and EVENTS a file in which members record going up and down.
name: db
role: db
instances: 3
user: postgres
command: |
  cat > config.yaml <<EOF
  name: $HOLDFAST_INSTANCE
  scope: $HOLDFAST_SERVICE
  etcd3:
    host: $ETCD
  restapi:
    listen: $HOLDFAST_HOST:$PORT_REST
    connect_address: $HOLDFAST_HOST:$PORT_REST
  watchdog:
    mode: 'off'
  bootstrap:
    dcs:
      loop_wait: 1
      # With asynchronous replication, Patroni itself may lose commits in a failover.
      synchronous_mode: true
      synchronous_mode_strict: true
      postgresql:
        parameters: {wal_keep_size: 256MB}
  postgresql:
    bin_dir: $(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    data_dir: $PWD/data/postgres
    pgpass: $PWD/passwords
    listen: $HOLDFAST_HOST:5432
    connect_address: $HOLDFAST_HOST:5432
    use_pg_rewind: true
    basebackup: [checkpoint: fast]
    parameters: {unix_socket_directories: ''}
    authentication:
      superuser: {username: postgres}
      replication: {username: standby}
    pg_hba:
      - host all,replication all samenet trust
  EOF
  /usr/bin/patroni config.yaml &
  trap 'echo "down $HOLDFAST_INSTANCE" >> $EVENTS; kill $!; wait $!; exit' TERM
  wait $!
  echo "down $HOLDFAST_INSTANCE" >> $EVENTS
resources: {cpus: 0.5, mem: 512MiB}
ports: [rest]
volumes: [{name: data, size: 1GiB}]
placement: {spread: agent}
health:
  grace: 5m
  timeout: 30s
  command: |
    if pg_isready -t 20 -h $HOLDFAST_HOST && curl -fs --noproxy '*' $HOLDFAST_HOST:$PORT_REST/readiness; then
      if mkdir up; then echo "up $HOLDFAST_INSTANCE" >> $EVENTS; fi
    else
      if rmdir up; then echo "down $HOLDFAST_INSTANCE" >> $EVENTS; fi
      exit 1
    fi
