# Tallyman behind Caddy, which obtains the certificate. See docs/operations/containers.md.
# Put your own settings into .env and compose.override.yaml, so that this file can be updated.
services:
  tallyman:
    build: &build
      context: .
      args:
        ENGINE: ${ENGINE:-}
    init: true
    restart: unless-stopped
    stop_grace_period: 60s
    environment:
      TALLYMAN_PUBLIC_URL: https://${TALLYMAN_HOST:?set it to the public host name}
      # The port is not published, so only Caddy and the host can reach it.
      TALLYMAN_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
    volumes:
      - data:/var/lib/tallyman
      - keys:/var/lib/tallyman-keys
      - files:/var/spool/tallyman

  # It waits for the running server, and a restart makes no extra backup.
  backup:
    build: *build
    init: true
    restart: unless-stopped
    command: backup ${BACKUP_TO:-/var/backups/tallyman} --data /var/lib/tallyman --every ${BACKUP_EVERY:-1d}
    volumes:
      - data:/var/lib/tallyman
      - keys:/var/lib/tallyman-keys
      - files:/var/spool/tallyman
      - ${BACKUP_FOLDER:-backups}:/var/backups/tallyman

  # No depends_on: Caddy must keep running while Tallyman is replaced.
  caddy:
    image: caddy:2
    restart: unless-stopped
    # IPv4 only: Docker would relay IPv6 connections from its own address, so those visitors would all share it.
    ports:
      - "0.0.0.0:80:80"
      - "0.0.0.0:443:443"
      - "0.0.0.0:443:443/udp"
    volumes:
      - certificates:/data
    command: [sh, -c, 'printenv CADDYFILE >/etc/caddy/Caddyfile && exec caddy run --config /etc/caddy/Caddyfile']
    environment:
      CADDYFILE: |
        https://${TALLYMAN_HOST} {
          # A page can wait for these scripts, so give up on them quickly.
          @scripts path_regexp ^/(static|array)/.*[.]js$$
          reverse_proxy @scripts tallyman:8080 {
            lb_try_duration 2s
            header_up -Forwarded
            transport http {
              dial_timeout 2s
              response_header_timeout 2s
              keepalive 400ms
              keepalive_idle_conns_per_host 32
            }
          }
          # Caddy can retry only a body that it has read: here, a POST under 1 MB.
          @small {
            method POST
            header_regexp Content-Length ^[0-9]{1,6}$$
          }
          vars @small body {http.request.body}
          reverse_proxy tallyman:8080 {
            # Retry a refused connection while Tallyman restarts.
            lb_try_duration 60s
            # A client must not name its own address.
            header_up -Forwarded
            # A CDN's list of addresses tells visitors apart, but decides no limit.
            header_up X-Original-Forwarded-For {header.X-Forwarded-For}
            transport http {
              # Reuse connections, and close idle ones before a stopping Tallyman does.
              keepalive 400ms
              keepalive_idle_conns_per_host 256
            }
          }
        }

volumes:
  data:
  keys:
  files:
  # External, so that `docker compose down -v` keeps it. Create it with `docker volume create`.
  backups:
    external: true
    name: ${COMPOSE_PROJECT_NAME}_backups
  certificates:
