# An edge site. Keys, teams, providers and models come from the hub. docs/sites.md uses this file.
# yaml-language-server: $schema=tyr.schema.json
version: 1

server:
  listen: 127.0.0.1:8180
  admin_listen: 127.0.0.1:9190
  data_dir: data/site                 # must be on a persistent disk
store: {path: data/site/tyr.db}

admin:                                # to revoke a key while offline; never reuse a token of the hub
  tokens: [{name: local, role: admin, value: env.TYR_SITE_ADMIN_TOKEN}]

site:
  hub: https://127.0.0.1:10103
  token: env.TYR_SITE_TOKEN           # from `tyr sites create`
  ca: file.hub.crt                    # not needed for a certificate of a public CA
