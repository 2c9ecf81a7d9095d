# The archives, Debian packages and SBOMs. Run "make release": deploy/release/build.sh sets the
# variables, generates the files in dist/stage, and adds the other artifacts. See CONTRIBUTING.md.
version: 2
project_name: holdfast
dist: dist/goreleaser

snapshot:
  version_template: "{{ .Env.VERSION }}"

builds:
  - main: ./cmd/holdfast
    env: [CGO_ENABLED=0]
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags:
      - -s
      - -X {{ .ModulePath }}/cmd/holdfast/cli.version={{ .Version }}
      - -X {{ .ModulePath }}/cmd/holdfast/cli.commit={{ .Env.COMMIT }}
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"

archives:
  - name_template: "holdfast_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    wrap_in_directory: true
    formats: [tar.gz]
    format_overrides:
      - {goos: windows, formats: [zip]}
    builds_info: &info {owner: root, group: root, mtime: "{{ .Env.COMMIT_TIME }}"}
    files:
      - {src: LICENSE, info: *info}
      - {src: README.md, info: *info}
      - {src: CHANGELOG.md, info: *info}
      - {src: SECURITY.md, info: *info}
      - {src: docs, info: *info}
      - {src: dist/stage/THIRD_PARTY_NOTICES, strip_parent: true, info: *info}
      - {src: dist/stage/man/*, dst: man, info: *info}
      - {src: dist/stage/completions/*, dst: completions, info: *info}
      - {src: deploy/*.service, info: *info}
      - {src: deploy/holdfast.sysusers, info: *info}
      - {src: deploy/holdfast.env, info: *info}
      - {src: deploy/relay.env, info: *info}
      - {src: deploy/holdfast.yaml, info: *info}

nfpms:
  - formats: [deb]
    file_name_template: "holdfast_{{ .Version }}_{{ .Arch }}"
    maintainer: '{{ envOrDefault "MAINTAINER" "Holdfast contributors" }}'
    homepage: "{{ .Env.HOMEPAGE }}"
    description: |-
      server that sells limited stock without overselling
      Holdfast sells limited stock to many buyers at once, and every acknowledged
      order is on disk. This package has the server, its command line, and systemd
      units for a node and for the webhook relay.
    license: Apache-2.0
    section: database
    priority: optional
    mtime: "{{ .Env.COMMIT_TIME }}"
    umask: 0o022
    dependencies:
      - systemd | systemd-standalone-sysusers | systemd-sysusers
      - procps # ExecReload runs /bin/kill.
    recommends: [ca-certificates]
    scripts:
      postinstall: deploy/debian/postinst
      preremove: deploy/debian/prerm
      postremove: deploy/debian/postrm
    contents:
      # These two may contain passwords. systemd reads them as root.
      - {src: deploy/holdfast.env, dst: /etc/holdfast/holdfast.env, type: config, file_info: {mode: 0o600}}
      - {src: deploy/relay.env, dst: /etc/holdfast/relay.env, type: config, file_info: {mode: 0o600}}
      - {src: deploy/*.service, dst: /usr/lib/systemd/system/}
      - {src: deploy/holdfast.sysusers, dst: /usr/lib/sysusers.d/holdfast.conf}
      - {src: dist/stage/man/*, dst: /usr/share/man/man1/}
      - {src: dist/stage/completions/holdfast.bash, dst: /usr/share/bash-completion/completions/holdfast}
      - {src: dist/stage/completions/holdfast.zsh, dst: /usr/share/zsh/vendor-completions/_holdfast}
      - {src: dist/stage/completions/holdfast.fish, dst: /usr/share/fish/vendor_completions.d/holdfast.fish}
      - {src: dist/stage/copyright, dst: /usr/share/doc/holdfast/copyright}
      - {src: CHANGELOG.md, dst: /usr/share/doc/holdfast/}
      # With a slash at the end of dst, the pages would lose their folders.
      - {src: docs, dst: /usr/share/doc/holdfast}
      - {src: deploy/holdfast.yaml, dst: /usr/share/doc/holdfast/examples/}

sboms:
  - artifacts: binary
    documents: ["holdfast_{{ .Version }}_{{ .Os }}_{{ .Arch }}.spdx.json"]
    args: [scan, "file:$artifact", --source-name=holdfast, "--source-version={{ .Version }}", --output, "spdx-json=$document"]
    env: [SYFT_CHECK_FOR_APP_UPDATE=false]

# build.sh writes the checksums, because the image is made from GoReleaser's binaries.
checksum:
  disable: true
