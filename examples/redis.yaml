# Redis from its image, on loopback. The agent needs root, runc, skopeo and umoci.
#
#   holdfast dev --detach --agent-flag isolation=auto
#   holdfast service apply -f examples/redis.yaml --wait
#   holdfast task exec -it redis-0 -- sh -c 'redis-cli -p $PORT_MAIN'
name: redis
role: db
image: redis:7
command: >
  exec redis-server --bind 127.0.0.1 --port $PORT_MAIN
  --dir /data --appendonly yes --appendfsync always
resources: {cpus: 0.5, mem: 256MiB}
ports: [main]
volumes:
  - {name: data, path: /data, size: 1GiB}
health: {tcp: main}
ready: {command: redis-cli -p $PORT_MAIN ping | grep -qx PONG}  # the port is already open while Redis loads its data
