#!/usr/bin/env bash
# Builds every artifact of a release into dist, and uploads nothing. See CONTRIBUTING.md.
source "$(dirname "$0")/common.sh"

stage=dist/stage
python=${PYTHON:-/usr/bin/python3}
# The machine's own bundle may include private CAs, which the image must not trust.
public_cas=${PUBLIC_CAS:-/usr/share/ca-certificates/mozilla}

check_tools() {
	require go git goreleaser syft helm umoci jq npm mvn javac "$python"
	"$python" -Ic 'import build, hatchling' 2>/dev/null ||
		fail "$python lacks the module build or hatchling; install python3-build and python3-hatchling, or set PYTHON"
	compgen -G "$public_cas/*.crt" >/dev/null ||
		fail "$public_cas has no .crt files; install ca-certificates, or set PUBLIC_CAS"
}

write_help() {
	local shell
	go build -trimpath -ldflags=-s -o $stage/holdfast ./cmd/holdfast
	$stage/holdfast man $stage/man >/dev/null
	gzip -9 --no-name $stage/man/*
	mkdir $stage/completions
	for shell in bash zsh fish; do
		$stage/holdfast completion $shell >$stage/completions/holdfast.$shell
	done
}

# linked_modules prints the name and directory of each module in any of the binaries.
linked_modules() {
	local target
	for target in {linux,darwin,windows}/{amd64,arm64}; do
		GOOS=${target%/*} GOARCH=${target#*/} go list -deps \
			-f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/holdfast
	done | sort -u
}

# notices prints the licences of the linked modules, including those of their fonts and copied code.
notices() {
	local module dir files file
	cat <<-'TEXT'
		Holdfast's binary contains the following software, unmodified. The source code of each
		module, including those under the Mozilla Public License, is available at the address in
		its name, and with "go mod download NAME@VERSION".

		This software is based in part on the work of the FreeType Team.
	TEXT
	printf '\n===== The Go standard library =====\n\n'
	cat "$(go env GOROOT)/LICENSE"
	linked_modules | while read -r module dir; do
		files=$(find "$dir" -name testdata -prune -o -type f ! -name '*.go' -regextype posix-extended \
			-iregex '.*/(licen[cs]e|copying|notice|patents|ofl|ftl)([-.][^/]*)?' -printf '%P\n' | sort)
		[[ -n $files ]] || fail "$module has no licence file; check whether it may be distributed"
		while read -r file; do
			printf '\n===== %s: %s =====\n\n' "$module" "$file"
			cat "$dir/$file"
		done <<<"$files"
	done
}

# stable_tar writes the same bytes for the same files, whenever and by whichever user it is run.
stable_tar() { tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --numeric-owner --owner=0 --group=0 "$@"; }

# add_image adds the image of one architecture to the layout. deploy/Dockerfile has the same settings.
add_image() {
	local arch=$1 root=$stage/root-$1 image=$stage/oci:$1 label=--config.label=org.opencontainers.image
	mkdir -p "$root"/{etc/ssl/certs,usr/share/doc/holdfast,var/lib}
	mkdir -m 1777 "$root/tmp"
	cp dist/goreleaser/holdfast_linux_"$arch"*/holdfast "$root/"
	cp $stage/copyright "$root/usr/share/doc/holdfast/"
	awk 1 "$public_cas"/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
	stable_tar -cf "$root.tar" -C "$root" etc holdfast tmp usr var
	mkdir -m 0750 "$root/var/lib/holdfast"
	stable_tar -rf "$root.tar" -C "$root" --owner=65532 --group=65532 var/lib/holdfast

	umoci new --image "$image"
	umoci raw add-layer --image "$image" --history.created "$COMMIT_TIME" "$root.tar"
	umoci config --image "$image" --no-history --created "$COMMIT_TIME" --os linux --architecture "$arch" \
		--config.entrypoint /holdfast --config.cmd serve --config.user 65532:65532 \
		--config.volume /var/lib/holdfast --config.env HOLDFAST_DATA_DIR=/var/lib/holdfast \
		--config.exposedports={8080,8081,8082}/tcp --config.stopsignal SIGTERM \
		"$label.title=holdfast" "$label.description=Sells limited stock without overselling" \
		"$label.version=$VERSION" "$label.revision=$COMMIT" "$label.created=$COMMIT_TIME" \
		"$label.licenses=Apache-2.0" ${HOMEPAGE:+"$label.source=$HOMEPAGE"}
}

build_image() {
	local layout=$stage/oci index=$stage/index.json digest
	umoci init --layout $layout
	add_image amd64
	add_image arm64
	umoci gc --layout $layout

	# umoci cannot combine images. Its list of the two becomes an index, which gets the only tag.
	jq -c '{schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: [.manifests[] |
		{mediaType, digest, size, platform: {os: "linux", architecture: .annotations["org.opencontainers.image.ref.name"]}}
	]}' $layout/index.json >$index
	digest=$(sha256sum $index | cut -d' ' -f1)
	cp $index "$layout/blobs/sha256/$digest"
	jq -c --arg digest "sha256:$digest" --argjson size "$(wc -c <$index)" '.manifests = [
		{mediaType, $digest, $size, annotations: {"org.opencontainers.image.ref.name": env.VERSION}}
	]' $index >$layout/index.json
	stable_tar -cf "dist/holdfast_${VERSION}_oci.tar" --mode=a+rX -C $layout oci-layout index.json blobs
}

# build_clients works on a copy, so that the output of earlier builds cannot get into a package.
build_clients() {
	local dist=$PWD/dist
	git ls-files -z sdk/typescript sdk/python sdk/java api/openapi.yaml | xargs -0 cp --parents -t $stage
	(
		cd $stage/sdk/typescript
		npm ci --include=dev --ignore-scripts --no-audit --no-fund
		npm pack --ignore-scripts=false --loglevel=warn --pack-destination "$dist"
	)
	# Debian's hatchling lacks a dependency that only editable installations need.
	"$python" -Im build --wheel --no-isolation --skip-dependency-check --outdir dist $stage/sdk/python
	# The Java libraries are several files with their POMs, so they are packed as a Maven repository.
	mvn --batch-mode --quiet --file $stage/sdk/java --activate-profiles release deploy \
		-Dmaven.test.skip -Dmaven.install.skip -Dproject.build.outputTimestamp="$COMMIT_TIME" \
		-DaltDeploymentRepository="stage::file://$PWD/$stage/maven"
	stable_tar -czf "dist/holdfast-java-$RELEASE.tar.gz" --exclude='maven-metadata*' -C $stage/maven holdfast
}

check_tools
identify
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
COMMIT_TIME=$(date --utc --date="@$SOURCE_DATE_EPOCH" +%FT%TZ)
# A module path is an address only if it contains a host name.
HOMEPAGE=$(go list -m | sed -n '/\./s|^|https://|p')
export SOURCE_DATE_EPOCH COMMIT_TIME HOMEPAGE

rm -rf dist
mkdir -p $stage
write_help
notices >$stage/THIRD_PARTY_NOTICES
cat LICENSE $stage/THIRD_PARTY_NOTICES >$stage/copyright
# Only GoReleaser's snapshot mode works without a remote. It does not affect the version.
goreleaser release --snapshot --timeout 2h
mv dist/goreleaser/*.{tar.gz,zip,deb,spdx.json} dist/
build_image
helm package deploy/helm/holdfast --version "$VERSION" --app-version "$VERSION" --destination dist
build_clients
rm -r $stage dist/goreleaser
(cd dist && sha256sum holdfast* >SHA256SUMS)
chmod 0644 dist/*

ls dist
echo "Built $VERSION from $COMMIT."
[[ $VERSION == "$RELEASE" ]] || echo "It is a snapshot, because this is not an unmodified checkout of the tag v$RELEASE."
