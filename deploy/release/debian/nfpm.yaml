# The Debian package. build.sh runs nfpm in this directory and sets the variables.
# The files of this directory have explicit modes, because their modes in a checkout depend on the umask.
name: quartet
version: ${RELEASE}
arch: ${GOARCH}
section: database
priority: optional
maintainer: Quartet maintainers <quartet-kv@users.noreply.github.com>
homepage: https://github.com/quartet-kv/quartet
license: Apache-2.0
description: |-
  strongly consistent key-value store that serves the etcd v3 API
  Quartet runs a cluster member with etcd's flags and configuration file.
  This package can be installed beside etcd. It does not start a service.
depends: [adduser, procps]
suggests: [etcd-client]
contents:
  - {src: "${CONTENT}/quartet", dst: /usr/bin/quartet, expand: true, file_info: {mode: 0755}}
  - {src: member.yaml, dst: /etc/quartet/member.yaml, type: config|noreplace, file_info: {mode: 0644}}
  - {src: quartet.service, dst: /usr/lib/systemd/system/quartet.service, file_info: {mode: 0644}}
  - {src: etcd-override.conf, dst: /usr/share/quartet/etcd-override.conf, file_info: {mode: 0644}}
  # build.sh writes the following files with mode 0644.
  - {src: "${CONTENT}/man/man1/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${CONTENT}/completions/quartet.bash", dst: /usr/share/bash-completion/completions/quartet, expand: true}
  - {src: "${CONTENT}/completions/_quartet", dst: /usr/share/zsh/vendor-completions/_quartet, expand: true}
  - {src: "${CONTENT}/completions/quartet.fish", dst: /usr/share/fish/vendor_completions.d/quartet.fish, expand: true}
  - {src: "${CONTENT}/LICENSE", dst: /usr/share/doc/quartet/copyright, expand: true}
  - {src: "${CONTENT}/THIRD_PARTY_LICENSES", dst: /usr/share/doc/quartet/THIRD_PARTY_LICENSES, expand: true}
  - {src: "${CONTENT}/CHANGELOG.md", dst: /usr/share/doc/quartet/CHANGELOG.md, expand: true}
scripts:
  postinstall: postinst
  preremove: prerm
  postremove: postrm
