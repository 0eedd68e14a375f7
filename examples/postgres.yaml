# PostgreSQL from the Debian package `postgresql`, on the agent's address.
#
#   openssl rand -hex 16 | holdfast secret set postgres-password --role db --from-file -
#   holdfast service apply -f examples/postgres.yaml --wait
#   holdfast task exec -it postgres-0 -- psql
name: postgres
role: db
user: postgres  # must be able to reach the agent's work directory; ignored unless the agent is root
env:
  PGHOST: {template: "{{ instance.host }}"}
  PGPORT: {template: "{{ instance.ports.main }}"}
  PGDATA: {template: "{{ volumes.data.path }}/postgres/db"}
  PGUSER: postgres
  PGPASSWORD: {secret: postgres-password}  # PostgreSQL stores it at the first start
files:
  - {path: pg_hba.conf, content: "host all,replication all all scram-sha-256"}
init:
  # The rename keeps an interrupted initdb from being taken for a database.
  - command: |
      rm -f $PGDATA/postmaster.pid  # a clone has that of its original
      [ -d $PGDATA ] && exit
      [ $HOLDFAST_START != restart ] || { echo "$PGDATA is missing" >&2; exit 1; }
      rm -rf $PGDATA.new
      printenv PGPASSWORD | $(pg_config --bindir)/initdb $PGDATA.new -U postgres -E UTF8 --pwfile /dev/stdin &&
        mv $PGDATA.new $PGDATA
command: |
  # The host's own name may resolve to loopback.
  [ $PGHOST = ${HOLDFAST_IP:?} ] && listen=$PGHOST || listen=$HOLDFAST_IP,$PGHOST
  exec $(pg_config --bindir)/postgres -h $listen -k '' --hba-file="$PWD/pg_hba.conf"
ready: {command: psql -Xwc ''}  # pg_isready passes even if the server refuses every login
stop: {signal: SIGINT}  # on SIGTERM, PostgreSQL would wait for its clients to leave
resources: {cpus: 1, mem: 512MiB}
ports: {main: any}  # or 5432, for an address that never changes
volumes: [{name: data, size: 1GiB}]
