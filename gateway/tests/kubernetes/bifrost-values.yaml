# The values of a Bifrost cluster, with only the name of the product replaced.
replicaCount: 3

storage:
  mode: postgres

postgresql:
  external:
    enabled: true
    host: "db.example.com"
    port: 5432
    user: tyr
    database: tyr
    sslMode: require
    existingSecret: "postgres-credentials"
    passwordKey: "password"

tyr:
  encryptionKeySecret:
    name: "tyr-encryption"
    key: "encryption-key"
  cluster:
    enabled: true
    region: "us-east-1"
    discovery:
      enabled: true
      type: kubernetes
      k8sNamespace: "default"
      k8sLabelSelector: "app.kubernetes.io/name=tyr"
    gossip:
      port: 10101
