# The .deb and .rpm packages. .ci/packages gathers the files, and runs nfpm.
name: narad
version: ${VERSION}
arch: ${ARCH}
description: A durable, at-least-once work queue
maintainer: The Narad authors
license: Apache-2.0
section: net

# /var/lib/narad is not listed, so that no removal touches it.
contents:
  - {src: narad, dst: /usr/bin/narad}
  - {src: narad-sim, dst: /usr/bin/narad-sim}
  - {src: narad-bench, dst: /usr/bin/narad-bench}
  - {src: narad.service, dst: /usr/lib/systemd/system/narad.service}
  - {src: narad.json, dst: /etc/narad/narad.json, type: config|noreplace}
  - {src: environment, dst: /etc/narad/environment, type: config|noreplace, file_info: {mode: 0600}}
  - {src: scenarios, dst: /usr/share/narad/scenarios, type: tree}
  - {src: LICENSE, dst: /usr/share/doc/narad/copyright}

scripts:
  postinstall: postinstall
  preremove: preremove

overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]}
