# PostgreSQL with its WAL archived by pgBackRest, from the Debian packages `postgresql` and
# `pgbackrest`. A recovery replays the archive on the last backup, and so loses only seconds.
# Every agent mounts the same storage at /mnt/backups.
#
#   install -d -o postgres /mnt/backups/wal
#   openssl rand -hex 16 | holdfast secret set postgres-password --role db --from-file -
#   holdfast secret set backup-key --role db --from-file backup-key.txt
#   holdfast service apply -f examples/postgres-archive.yaml --wait
#   holdfast backup create postgres --wait
name: postgres
role: db
user: postgres
env:
  UNTIL: ""  # a restore replays a mistake too, unless this is a time before it: 2030-01-31 12:00:00+00
  TIMELINE: ""  # the one that a restore follows; by default the newest, or the newest at UNTIL
  PGHOST: {template: "{{ instance.host }}"}
  PGDATA: {template: "{{ volumes.data.path }}/db"}
  PGUSER: postgres
  PGPASSWORD: {secret: postgres-password}
  PGBACKREST_CONFIG: {template: "{{ volumes.data.path }}/pgbackrest.conf"}
  PGBACKREST_STANZA: db
  # A clone, or a restore in another cluster, has another id, and so writes to an archive of its own.
  PGBACKREST_REPO1_PATH: {template: "/mnt/backups/wal/{{ service.name }}-{{ service.id }}"}
  PGBACKREST_REPO1_CIPHER_PASS: {secret: backup-key}
files:
  - {path: pg_hba.conf, content: "host all,replication all all scram-sha-256"}
  - path: data/pgbackrest.conf
    template: |
      [global]
      repo1-cipher-type=aes-256-cbc
      repo1-retention-full-type=time
      repo1-retention-full=7
      compress-type=lz4
      start-fast=y
      log-level-file=off
      lock-path={{ volumes.data.path }}/lock
      [db]
      pg1-path={{ volumes.data.path }}/db
init:
  - command: |
      rm -f $PGDATA/postmaster.pid
      [ -d $PGDATA ] && exit
      [ $HOLDFAST_DATA = empty ] || { echo "$PGDATA is missing" >&2; exit 1; }
      rm -rf $PGDATA.new
      printenv PGPASSWORD | $(pg_config --bindir)/initdb $PGDATA.new -U postgres -E UTF8 --pwfile /dev/stdin &&
        mv $PGDATA.new $PGDATA
  # data/archive names the archive that continues this data. Every recovery ends in a new timeline.
  # Data that has returned needs one too, or later recoveries would follow the one that was given up.
  - command: |
      set -e
      if [ "$HOLDFAST_RETURNED" ] || [ $HOLDFAST_DATA = restored ]; then touch $PGDATA/recovery.signal; fi
      if [ ! -e $PGDATA/recovery.signal ]; then
        echo $PGBACKREST_REPO1_PATH > data/archive
      elif [ "$HOLDFAST_RETURNED" ]; then
        TIMELINE=current UNTIL=''
      elif [ "$UNTIL" ] && [ ! "$TIMELINE" ]; then
        find $(cat data/archive)/archive/db -maxdepth 2 -name '*.history' ! -newermt "$UNTIL" -printf '0x%f\n' > begun
        TIMELINE=$(sort begun | tail -1 | cut -d . -f 1 | grep . || echo current)
      fi
      echo "${TIMELINE:-latest} $UNTIL" > target
# PostgreSQL would take an archive that it cannot read for the end of the WAL. Status 126 stops it.
# No recovery reads a partial segment, and a second one of the same name would block the archive.
command: |
  # The host's own name may resolve to loopback.
  [ $PGHOST = ${HOLDFAST_IP:?} ] && listen=$PGHOST || listen=$HOLDFAST_IP,$PGHOST
  read -r timeline time < target
  exec $(pg_config --bindir)/postgres -h $listen -k '' --hba-file="$PWD/pg_hba.conf" \
    -c archive_mode=on -c archive_timeout=5s \
    -c archive_command='case %f in *.partial) ;; *) pgbackrest archive-push %p; esac' \
    -c restore_command='pgbackrest --repo1-path=$(cat ../archive) archive-get %f %p || exit $(($? > 1 ? 126 : 1))' \
    -c recovery_end_command='echo $PGBACKREST_REPO1_PATH > ../archive' -c hot_standby=off \
    -c recovery_target_timeline=$timeline -c recovery_target_time="$time" -c recovery_target_action=promote
sidecars:
  # This fails while the archive refuses the WAL or hangs, and `doctor` reports that.
  - name: archive
    command: |
      until pg_isready -q && psql -XAtc "
        SELECT 'The archive has stopped at ' || name FROM pg_ls_archive_statusdir(), pg_stat_archiver
        WHERE name LIKE '%.ready' AND now() - greatest(modification, last_archived_time, pg_postmaster_start_time()) > '20s'
        ORDER BY name LIMIT 1" 2>&1 | grep . >&2; do sleep 3; done
      exit 1
  # pgBackRest expires the WAL together with backups of its own, here after seven days.
  - name: expire
    command: |
      until pg_isready -q; do sleep 1; done
      pgbackrest stanza-create && pgbackrest backup --type=full || exit
      while sleep 1d; do pgbackrest backup --type=full || exit; done
    resources: {cpus: 0.1, mem: 128MiB}
ready: {command: psql -Xwc ''}  # pg_isready passes even if the server refuses every login
stop: {signal: SIGINT}
resources: {cpus: 1, mem: 512MiB}
ports: {main: 5432}
volumes: [{name: data, size: 2GiB}]
backup: {to: /mnt/backups, password: {secret: backup-key}, every: 1h, keep: {last: 24}, verify_every: 24h}
