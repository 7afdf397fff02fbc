# Envoy in front of three nodes. docs/load-balancers.md describes it.
static_resources:
  listeners:
    - name: clients
      address: {socket_address: {address: 0.0.0.0, port_value: 80}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: clients
                use_remote_address: true            # the client's address, for server.trusted_proxies
                generate_request_id: false          # Tyr does
                upgrade_configs: [{upgrade_type: websocket}]
                request_headers_timeout: 10s
                # Longer than the longest silence of a response: Tyr ends a request after 10 minutes,
                # with an error that says why.
                stream_idle_timeout: 660s
                http_filters:
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
                      suppress_envoy_headers: true
                route_config:
                  request_headers_to_remove: [x-envoy-external-address]   # providers must not see it
                  virtual_hosts:
                    - name: tyr
                      domains: ["*"]
                      routes:
                        - match: {prefix: /}
                          route:
                            cluster: tyr
                            timeout: 0s             # no limit for a whole response; the default is 15 s
                            retry_policy:           # a request that cannot be sent goes to another node
                              retry_on: connect-failure
                              num_retries: 6        # dead nodes look idlest, so a request may meet several
                              retry_host_predicate:
                                - name: envoy.retry_host_predicates.previous_hosts
                                  typed_config:
                                    "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                              host_selection_retry_max_attempts: 10

  clusters:
    - name: tyr
      type: STRICT_DNS
      lb_policy: LEAST_REQUEST
      connect_timeout: 2s
      upstream_connection_options:                  # ends the requests of a host that has lost power, after 30 s
        tcp_keepalive: {keepalive_time: 10, keepalive_interval: 5, keepalive_probes: 3}
      upstream_bind_config:
        socket_options:
          - {description: TCP_USER_TIMEOUT, level: 6, name: 18, int_value: 30000, state: STATE_PREBIND}
      load_assignment:
        cluster_name: tyr
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address: {socket_address: {address: tyr-1, port_value: 8080}}
                  health_check_config: {port_value: 9091}
              - endpoint:
                  address: {socket_address: {address: tyr-2, port_value: 8080}}
                  health_check_config: {port_value: 9091}
              - endpoint:
                  address: {socket_address: {address: tyr-3, port_value: 8080}}
                  health_check_config: {port_value: 9091}
      health_checks:                                # a node that stops gets no request after 2 s
        - http_health_check: {path: /readyz}
          interval: 2s
          no_traffic_interval: 2s
          timeout: 2s
          unhealthy_threshold: 3
          healthy_threshold: 1
      common_lb_config: {healthy_panic_threshold: {value: 0}}   # a node that fails the check gets nothing
      circuit_breakers:                             # the defaults allow 1024 requests at a time
        thresholds:
          - {max_connections: 30000, max_pending_requests: 30000, max_requests: 30000, max_retries: 1000}
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          common_http_protocol_options: {idle_timeout: 30s}     # shorter than server.idle_timeout
          explicit_http_config: {http_protocol_options: {}}
