# Every annotation that the release translates.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/allowlist-source-range: 192.0.2.0/24
    nginx.ingress.kubernetes.io/app-root: /start
    nginx.ingress.kubernetes.io/backend-protocol: GRPC
    nginx.ingress.kubernetes.io/cors-allow-credentials: 'false'
    nginx.ingress.kubernetes.io/cors-allow-headers: x-a
    nginx.ingress.kubernetes.io/cors-allow-methods: GET,PUT
    nginx.ingress.kubernetes.io/cors-allow-origin: https://b.test
    nginx.ingress.kubernetes.io/cors-expose-headers: x-b
    nginx.ingress.kubernetes.io/cors-max-age: '60'
    nginx.ingress.kubernetes.io/denylist-source-range: 192.0.2.1
    nginx.ingress.kubernetes.io/enable-cors: 'true'
    nginx.ingress.kubernetes.io/force-ssl-redirect: 'true'
    nginx.ingress.kubernetes.io/limit-burst-multiplier: '2'
    nginx.ingress.kubernetes.io/limit-rps: '5'
    nginx.ingress.kubernetes.io/proxy-body-size: 8m
    nginx.ingress.kubernetes.io/proxy-connect-timeout: '5'
    nginx.ingress.kubernetes.io/proxy-read-timeout: '60'
    nginx.ingress.kubernetes.io/proxy-send-timeout: '60'
    nginx.ingress.kubernetes.io/rewrite-target: /v1
    nginx.ingress.kubernetes.io/session-cookie-domain: a.test
    nginx.ingress.kubernetes.io/session-cookie-expires: '60'
    nginx.ingress.kubernetes.io/session-cookie-max-age: '60'
    nginx.ingress.kubernetes.io/session-cookie-name: route
    nginx.ingress.kubernetes.io/session-cookie-samesite: Lax
    nginx.ingress.kubernetes.io/ssl-redirect: 'false'
    nginx.ingress.kubernetes.io/upstream-vhost: inner
    nginx.ingress.kubernetes.io/use-regex: 'true'
    nginx.ingress.kubernetes.io/x-forwarded-prefix: /app
  name: main
spec:
  rules:
  - host: a.test
    http:
      paths:
      - backend:
          service:
            name: main
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/canary: 'true'
    nginx.ingress.kubernetes.io/canary-by-cookie: new
    nginx.ingress.kubernetes.io/canary-by-header: x-new
    nginx.ingress.kubernetes.io/canary-by-header-pattern: y.*
    nginx.ingress.kubernetes.io/canary-by-header-value: 'yes'
    nginx.ingress.kubernetes.io/canary-weight: '1'
    nginx.ingress.kubernetes.io/canary-weight-total: '10'
  name: canary
spec:
  rules:
  - host: a.test
    http:
      paths:
      - backend:
          service:
            name: canary
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/auth-realm: Staff
    nginx.ingress.kubernetes.io/auth-secret: users
    nginx.ingress.kubernetes.io/auth-type: basic
  name: basic
spec:
  rules:
  - host: b.test
    http:
      paths:
      - backend:
          service:
            name: basic
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/auth-response-headers: x-user
    nginx.ingress.kubernetes.io/auth-signin: https://$host/start
    nginx.ingress.kubernetes.io/auth-url: http://auth.test/check
    nginx.ingress.kubernetes.io/limit-rpm: '60'
    nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24
  name: login
spec:
  rules:
  - host: c.test
    http:
      paths:
      - backend:
          service:
            name: login
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/permanent-redirect: https://a.test
    nginx.ingress.kubernetes.io/permanent-redirect-code: '308'
  name: moved
spec:
  rules:
  - host: d.test
    http:
      paths:
      - backend:
          service:
            name: moved
            port:
              number: 80
        path: /
        pathType: Prefix
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/temporal-redirect: https://a.test
    nginx.ingress.kubernetes.io/temporal-redirect-code: '307'
  name: away
spec:
  rules:
  - host: e.test
    http:
      paths:
      - backend:
          service:
            name: away
            port:
              number: 80
        path: /
        pathType: Prefix
