# The deb and the rpm. "make dist" sets the variables, and runs in the repository's root.
# Every file has a mode here, so that the builder's umask does not change the package.
name: holdfast
version: ${VERSION}
release: "1"
arch: ${ARCH}
section: database
maintainer: The Holdfast authors
homepage: https://github.com/holdfast-io/holdfast
license: Apache-2.0
description: |-
  Distributed key-value store
  Any node serves any request, and no acknowledged write is lost when nodes fail.

# /var/lib/holdfast is not in the package: systemd creates it, and no removal deletes it.
# holdfast bundle install writes the files in /etc/holdfast.
contents:
  - {src: "${BUILT}/holdfast", dst: /usr/bin/holdfast, expand: true, file_info: {mode: 0755}}
  - {src: scripts/deploy/systemd/*.service, dst: /usr/lib/systemd/system/, file_info: {mode: 0644}}
  - {dst: /etc/holdfast, type: dir}
  - {dst: /usr/share/holdfast, type: dir}
  - {src: scripts/deploy/monitoring/alerts.yml, dst: /usr/share/holdfast/alerts.yml, file_info: {mode: 0644}}
  - {src: scripts/deploy/monitoring/dashboard.json, dst: /usr/share/holdfast/dashboard.json, file_info: {mode: 0644}}
  - {src: scripts/deploy/monitoring/prometheus.yml, dst: /usr/share/holdfast/prometheus.yml, file_info: {mode: 0644}}
  - {src: cmd/holdfast/completion/holdfast.bash, dst: /usr/share/bash-completion/completions/holdfast, file_info: {mode: 0644}}
  - {src: cmd/holdfast/completion/holdfast.fish, dst: /usr/share/fish/vendor_completions.d/holdfast.fish, file_info: {mode: 0644}}
  - {src: cmd/holdfast/completion/holdfast.zsh, dst: /usr/share/zsh/vendor-completions/_holdfast, packager: deb, file_info: {mode: 0644}}
  - {src: cmd/holdfast/completion/holdfast.zsh, dst: /usr/share/zsh/site-functions/_holdfast, packager: rpm, file_info: {mode: 0644}}
  - {dst: /usr/share/doc/holdfast, type: dir}
  - {src: scripts/deploy/proxy/*, dst: /usr/share/doc/holdfast/, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/holdfast/LICENSE, file_info: {mode: 0644}}
  - {src: "${BUILT}/THIRD-PARTY-LICENSES", dst: /usr/share/doc/holdfast/THIRD-PARTY-LICENSES, expand: true, file_info: {mode: 0644}}

scripts:
  postinstall: scripts/deploy/package/postinstall.sh
  preremove: scripts/deploy/package/preremove.sh
  postremove: scripts/deploy/package/postremove.sh

overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]}

rpm:
  buildhost: localhost
