# Envoy's equivalent of the configuration in `proxy.rs`.
static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: OWN_PORT } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: http
                route_config:
                  virtual_hosts:
                    - name: all
                      domains: ["*"]
                      typed_per_filter_config:
                        lua:
                          "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute
                          filter_context: { limit: 10 }
                      routes:
                        - name: grpc
                          match: { prefix: /grpc }
                          route: { cluster: grpc, timeout: 1s }
                          metadata: { filter_metadata: { lua: { limit: 10 } } }
                        - match: { prefix: / }
                          route: { cluster: app, timeout: 1s }
                          metadata: { filter_metadata: { lua: { limit: 10 } } }
                http_filters:
                  - name: jwt
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
                      providers:
                        own:
                          payload_in_metadata: jwt_payload
                          local_jwks:
                            inline_string: '{"keys": [{"kty": "oct", "alg": "HS256", "k": "SECRET"}]}'
                      rules:
                        - match: { prefix: /, headers: [{ name: x-case, present_match: true }] }
                          requires: { provider_name: own }
                  - name: lua
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                      default_source_code: { filename: steps.lua }
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: app
      load_assignment:
        cluster_name: app
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: HTTP_PORT } } }
    - name: grpc
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: grpc
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: GRPC_PORT } } }
