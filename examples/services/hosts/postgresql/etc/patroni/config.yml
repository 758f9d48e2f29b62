# /etc/patroni/config.yml, the same on all nodes. Patroni refuses it until you replace the passwords.
scope: vips
restapi:
  listen: "0.0.0.0:8008"
  # For requests that change something, such as a switchover. The health check needs no password.
  authentication: {username: patroni, password: @change me api@}
# Patroni's own consensus (package python3-pysyncobj). With etcd or Consul, their section replaces this one.
raft:
  data_dir: /var/lib/postgresql/raft
  # Without it, anybody who reaches port 2222 can change the configuration of PostgreSQL.
  password: @change me raft@
  partner_addrs: ["10.99.0.10:2222", "10.99.0.11:2222", "10.99.0.12:2222"]
bootstrap:
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    # No committed write is lost when the primary dies, as long as it had a replica.
    synchronous_mode: true
    postgresql: {use_pg_rewind: true}
  initdb: [{encoding: UTF8}, data-checksums]
postgresql:
  # All addresses, so that the VIP can come and go.
  listen: "0.0.0.0:5432"
  data_dir: /var/lib/postgresql/15/vips
  bin_dir: /usr/lib/postgresql/15/bin
  authentication:
    superuser: {username: postgres, password: @change me superuser@}
    replication: {username: replicator, password: @change me replication@}
  pg_hba:
    - local all all peer
    - host all all 127.0.0.1/32 scram-sha-256
    - host all all 10.99.0.0/16 scram-sha-256
    - host replication replicator 127.0.0.1/32 scram-sha-256
    - host replication replicator 10.99.0.0/16 scram-sha-256
