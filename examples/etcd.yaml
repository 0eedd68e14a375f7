# A three-member etcd cluster from the Debian or Ubuntu package `etcd-server`, without
# authentication. The members find each other in HOLDFAST_PEERS_PEER. etcd stores those
# addresses, so after a move, give it the new one with `etcdctl member update`.
#
#   holdfast service apply -f examples/etcd.yaml --wait
#   holdfast task exec etcd-0 -- sh -c 'curl -s 127.0.0.1:$PORT_CLIENT/v3/cluster/member/list -d {}'
name: etcd
role: db
instances: 3
wait_for_peers: true
env:
  LISTEN: 127.0.0.1  # on several machines, use 0.0.0.0 and enable placement below
command: >
  exec etcd --name $HOLDFAST_INSTANCE --data-dir data/etcd
  --listen-peer-urls http://$LISTEN:$PORT_PEER
  --listen-client-urls http://$LISTEN:$PORT_CLIENT
  --initial-advertise-peer-urls http://$HOLDFAST_HOST:$PORT_PEER
  --advertise-client-urls http://$HOLDFAST_HOST:$PORT_CLIENT
  --initial-cluster $(echo $HOLDFAST_PEERS_PEER | sed 's|=|=http://|g')
resources: {cpus: 0.5, mem: 256MiB}
ports: [client, peer]
volumes:
  - {name: data, path: data, size: 1GiB}
health:
  http: {port: client, path: /health}
# placement: {spread: agent}
