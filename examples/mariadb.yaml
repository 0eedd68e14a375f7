# MariaDB from the Debian or Ubuntu package `mariadb-server`, on loopback.
#
#   holdfast service apply -f examples/mariadb.yaml --wait
#   holdfast task exec -it mariadb-0 -- sh -c 'mariadb -h 127.0.0.1 -P $PORT_MAIN -u app app'
name: mariadb
role: db
env:
  MYSQL_PWD: change-me  # of the user app, set at the first start
command: |
  set -e
  PATH=$PATH:/usr/sbin
  cd data

  # The rename keeps an interrupted installation from being taken for a database. The account root
  # can only log in through the socket, which is private to the task's user.
  if [ ! -d db ]; then
    rm -rf new
    mariadb-install-db --no-defaults --datadir=./new --skip-test-db --skip-name-resolve
    mariadbd --no-defaults --user="$(id -un)" --datadir="$PWD/new" --bootstrap <<SQL
  FLUSH PRIVILEGES;
  CREATE DATABASE app;
  GRANT ALL ON app.* TO app@'127.0.0.1' IDENTIFIED BY '$MYSQL_PWD';
  SQL
    mv new db
  fi

  exec mariadbd --no-defaults --user="$(id -un)" --datadir="$PWD/db" --socket=mariadb.sock \
    --bind-address=127.0.0.1 --port="$PORT_MAIN" --skip-name-resolve
resources: {cpus: 1, mem: 512MiB}
ports: [main]
volumes:
  - {name: data, path: data, size: 1GiB}
health:
  command: mariadb --no-defaults -h 127.0.0.1 -P $PORT_MAIN -u app -e 'SELECT 1' > /dev/null
