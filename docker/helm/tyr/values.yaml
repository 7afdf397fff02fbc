# docs/reference/helm-values.md describes these values. `helm install` refuses unknown names and wrong types.

kind: StatefulSet                     # or Deployment: no volumes; needs tyr.cluster.enabled
replicaCount: 1                       # more than one needs tyr.cluster.enabled

image:
  repository: tyr
  tag: ""                             # default: the appVersion of the chart
  digest: ""                          # sha256:…; takes precedence over the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []

fullnameOverride: ""                  # name of all objects; default: the release, with "-tyr" unless it contains "tyr"
statefulSetName: ""                   # nodes are named after it; default: as installed, else the name above and tyr.cluster.region
commonLabels: {}                      # for all objects and pods

storage:
  mode: sqlite                        # sqlite | postgres; a cluster needs postgres
  persistence:                        # the volume of each node
    size: 10Gi
    storageClass: ""                  # default: that of the Kubernetes cluster

postgresql:
  external:
    host: ""
    port: 5432
    user: tyr
    database: tyr
    sslMode: verify-full              # disable | require | verify-ca | verify-full
    existingSecret: ""                # has the password
    passwordKey: password

tyr:
  host: 0.0.0.0                       # address to listen on; "::" for IPv6
  encryptionKeySecret:                # 32 or more characters
    name: ""
    key: encryption-key
  cluster:
    enabled: false
    type: mesh                        # mesh | broker
    region: ""
    existingSecret: ""                # has the cluster secret, 32 or more characters; default: tyr.encryptionKeySecret
    secretKey: cluster-secret
    peers: []                         # default without discovery: all pods of the release
    gossip:
      port: 10101
      config:
        timeoutSeconds: 10
        failureThreshold: 3
    grpc:
      port: 10102
      dialTimeoutSeconds: 5
    discovery:
      enabled: true
      type: kubernetes                # kubernetes | dns | consul | etcd | udp | mdns
      serviceName: ""
      dialTimeout: ""
      allowedAddressSpace: []
      k8sNamespace: ""                # default: that of the release
      k8sLabelSelector: ""            # default: the pods of the release
      dnsNames: []                    # default: the headless service
      consulAddress: ""
      etcdEndpoints: []
      udpBroadcastPort: 0
      mdnsService: ""
    broker:                           # for type: broker
      address: ""                     # host:port, or a list
      tls: true
      listenPort: 50051               # for `tyr broker` only
      existingSecret: ""              # has the token, 32 or more characters
      authTokenKey: auth-token
  # The rest of the configuration: providers, models, virtual_keys, admin, … (docs/configuration.md). Merged over what
  # the values above generate; lists are replaced.
  config: {}

# Variables for `env.NAME` in tyr.config.
env: []
envFrom: []                           # [{secretRef: {name: my-secret}}]

# Files for `file.PATH` in tyr.config.
volumes: []
volumeMounts: []

initContainers: []
extraContainers: []

configCheck:                          # a job runs `tyr check --resolve` before each installation and upgrade
  enabled: true
  podAnnotations: {}

mockLlm:                              # adds the model "mock" of the providers mock-a and mock-b (docs/load-testing.md)
  enabled: false
  firstTokenMs: 300
  tokensPerSecond: 50
  tokens: 200                         # of a response, unless the request allows fewer
  errorPercent: 0                     # of the requests to mock-a
  errorStatus: 503
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}

service:                              # for clients
  type: ClusterIP
  port: 8080
  annotations: {}

hub:                                  # the port for edge sites (docs/sites.md); needs tyr.cluster.enabled
  enabled: false
  service:
    type: ClusterIP                   # other types need tls
    port: 10103
    annotations: {}
    externalTrafficPolicy: Local      # for other types: Local keeps the client's address
  tls:
    existingSecret: ""                # has tls.crt and tls.key
    offloaded: false                  # true if the load balancer of the service terminates TLS

admin:                                # the admin API and the console
  service:
    enabled: false                    # needs networkPolicy.admins
    type: ClusterIP                   # other types need tls
    port: 9090
    annotations: {}
    externalTrafficPolicy: Local
  tls:
    existingSecret: ""                # has tls.crt and tls.key
    offloaded: false

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  targetCPUUtilizationPercentage: 80  # of resources.requests; 0: not used
  targetMemoryUtilizationPercentage: 0
  behavior:
    scaleDown:                        # slow, because streams last for minutes
      stabilizationWindowSeconds: 600
      policies: [{type: Pods, value: 1, periodSeconds: 300}]

podDisruptionBudget:
  enabled: true
  minAvailable: 2                     # at most replicas - 1, so that a machine can always be drained

# A pod that stops accepts requests for shutdownDelaySeconds more, while load balancers notice. Requests in flight may go
# on until 20 s before the end of terminationGracePeriodSeconds.
shutdownDelaySeconds: 10
terminationGracePeriodSeconds: 90

minReadySeconds: 0
updateStrategy: {}                    # default: one pod at a time; a Deployment starts the new pod first

priorityClassName: ""
affinity: {}                          # default: pods prefer different machines
topologySpreadConstraints: []         # default: pods prefer different zones
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532

serviceAccount:
  create: true
  name: ""                            # default: the name of the other objects
  annotations: {}

networkPolicy:                        # who may connect: lists of NetworkPolicyPeer
  enabled: true
  clients: []                         # default: everybody
  monitoring: []                      # to metrics and health on port 9091; default: only the probes of Kubernetes
  nodes: []                           # nodes outside the release
  sites: []                           # to the port of hub.enabled; default: everybody
  admins: []                          # to the port of admin.service, which needs this list

serviceMonitor:                       # needs the Prometheus Operator and networkPolicy.monitoring
  enabled: false
  interval: 30s
  additionalLabels: {}
prometheusRule:
  enabled: false
  additionalLabels: {}
