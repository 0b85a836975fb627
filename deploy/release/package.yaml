# The Debian and RPM packages, for nfpm. package.sh prepares the files.
# Debian has an unrelated package `swarm` with a higher version, which would replace a package of the same name.
name: swarm-cluster
conflicts: [swarm]
version: ${VERSION}
arch: ${ARCHITECTURE}
maintainer: ${SWARM_MAINTAINER}
license: Apache-2.0
section: admin
description: |-
  cluster manager with the API of the Docker Engine
  Swarm runs services on a cluster of Linux machines. It deploys Compose
  files, and serves their domains with HTTPS.
contents:
  - { src: swarm, dst: /usr/bin/swarm }
  - { src: "*.service", dst: /usr/lib/systemd/system/ }
  - { dst: /etc/swarm, type: dir }
  - { src: swarm.env, dst: /etc/swarm/swarm.env, type: config|noreplace }
  - { src: man/*, dst: /usr/share/man/man1/ }
  - { src: bash, dst: /usr/share/bash-completion/completions/swarm }
  - { src: zsh, dst: /usr/share/zsh/vendor-completions/_swarm, packager: deb }
  - { src: zsh, dst: /usr/share/zsh/site-functions/_swarm, packager: rpm }
  - { src: fish, dst: /usr/share/fish/vendor_completions.d/swarm.fish }
  - { dst: /usr/share/doc/swarm-cluster, type: dir }
  - { src: NEWS.gz, dst: /usr/share/doc/swarm-cluster/ }
  - { src: licences.txt.gz, dst: /usr/share/doc/swarm-cluster/ }
  - { src: changelog.gz, dst: /usr/share/doc/swarm-cluster/, packager: deb }
  - { src: copyright, dst: /usr/share/doc/swarm-cluster/, packager: deb }
  - { src: LICENSE, dst: /usr/share/doc/swarm-cluster/, packager: rpm }
scripts:
  preinstall: before-install.sh
  postinstall: after-install.sh
  preremove: before-remove.sh
  postremove: after-remove.sh
deb:
  compression: none # see package.sh
rpm:
  compression: xz
  buildhost: localhost
overrides:
  deb:
    depends: [libc6 (>= 2.28), nftables, iproute2, passwd]
    recommends: [docker.io | docker-ce, ca-certificates]
  rpm:
    depends: [glibc >= 2.28, nftables, iproute, util-linux, shadow-utils]
