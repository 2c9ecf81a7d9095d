#!/usr/bin/env bash
# Tests the artifacts that build.sh has written to dist.
#
#   check.sh                 all checks
#   check.sh deb image ...   only these
#
# The checks deb and image run as root, in private namespaces and on an overlay of the root file
# system. They cannot reach the files, ports or processes of a real installation.
source "$(dirname "$0")/common.sh"
set -E
trap 'echo "check.sh: line $LINENO failed: $BASH_COMMAND" >&2' ERR

# expect compares the output of a command.
expect() {
	local want=$1 got
	got=$("${@:2}")
	[[ $got == "$want" ]] || fail "${*:2}: got '$got', want '$want'"
}

version_of() { "$@" version -o json | jq -r '"\(.version) \(.commit)"'; }

inspect_archive() {
	local os=$1 arch=$2 name=holdfast_${VERSION}_$1_$2 info file module
	local dir=$work/$name program=$work/$name/holdfast
	if [[ $os == windows ]]; then
		unzip -q "dist/$name.zip" -d "$work"
		program+=.exe
	else
		tar -xzf "dist/$name.tar.gz" -C "$work"
	fi
	for file in LICENSE man/holdfast{,-serve}.1.gz completions/holdfast.{bash,zsh,fish} deploy/holdfast.service docs/operating/install.md; do
		[[ -s $dir/$file ]] || fail "$name lacks $file"
	done
	info=$(go version -m "$program")
	[[ $info == *CGO_ENABLED=0*GOARCH=$arch*GOOS=$os* ]] || fail "$name has another binary: $info"
	grep -qF "$COMMIT" "$program" || fail "$name lacks the commit $COMMIT"
	grep -P '^\tdep\t' <<<"$info" | while read -r _ module _; do
		grep -qF "===== $module@" "$dir/THIRD_PARTY_NOTICES" || fail "$name lacks the licence of $module"
		grep -qF "\"$module\"" "dist/$name.spdx.json" || fail "the SBOM of $name lacks $module"
	done
}

check_files() {
	local target arch program
	expect "$(ls --ignore=SHA256SUMS dist)" awk '{print $2}' dist/SHA256SUMS
	(cd dist && sha256sum --check --quiet SHA256SUMS)
	for target in {linux,darwin,windows}/{amd64,arm64}; do
		inspect_archive "${target%/*}" "${target#*/}"
	done
	expect "$VERSION $COMMIT" version_of "$work/holdfast_${VERSION}_linux_$native/holdfast"

	# The packages and images have the archives' binaries, so the same SBOMs describe them.
	for arch in amd64 arm64; do
		program=$work/holdfast_${VERSION}_linux_$arch/holdfast
		expect "$arch ${VERSION/-/\~}" dpkg-deb --show --showformat='${Architecture} ${Version}' "dist/holdfast_${VERSION}_$arch.deb"
		dpkg-deb --extract "dist/holdfast_${VERSION}_$arch.deb" "$work/deb-$arch"
		cmp "$program" "$work/deb-$arch/usr/bin/holdfast"
		unpack_image $arch --rootless
		cmp "$program" "$work/$arch/rootfs/holdfast"
	done

	expect "appVersion: $VERSION" grep ^appVersion <(helm show chart "dist/holdfast-$VERSION.tgz")
	tar -tzf "dist/holdfast-sdk-$RELEASE.tgz" package/{LICENSE,dist/index.js,dist/index.d.ts} >/dev/null
	unzip -tq "dist/holdfast_sdk-$RELEASE-py3-none-any.whl" holdfast/__init__.py >/dev/null
	tar -tzf "dist/holdfast-java-$RELEASE.tar.gz" "holdfast/holdfast-parent/$RELEASE/holdfast-parent-$RELEASE.pom" \
		"holdfast/holdfast-java/$RELEASE/holdfast-java-$RELEASE"{.pom,.jar,-sources.jar,-javadoc.jar} >/dev/null
}

# start runs a node with the command in the array serve, and waits until it is ready.
start() {
	"${serve[@]}" >>"$work/node.log" 2>&1 &
	node=$!
	local deadline=$((SECONDS + 300))
	until curl --silent --fail --max-time 10 --output /dev/null http://127.0.0.1:8081/readyz; do
		kill -0 $node && ((SECONDS < deadline)) || fail "the node did not start: $(<"$work/node.log")"
		sleep 0.2
	done
}

stop() {
	kill -TERM $node
	wait $node || fail "the node did not drain: $(<"$work/node.log")"
}

# call runs the program in the array client.
call() { "${client[@]}" "$@" --timeout 2m -o json; }
place() { call order place sneaker --user "$1" --key "key-$1" | jq -er .id; }

# still_sold requires that the only unit belongs to the order that sell_and_crash has placed.
still_sold() {
	expect confirmed jq -r .state <(call order get "$order")
	expect "$order" place ada
	[[ $(call order place sneaker --user bob 2>&1 || true) == *sold_out* ]] || fail "a second order was not refused as sold out"
}

sell_and_crash() {
	start
	call sku create sneaker --stock 1 >/dev/null
	order=$(place ada)
	call order confirm "$order" --payment-id pay-1 >/dev/null
	kill -KILL $node
	wait $node 2>/dev/null || true
	start
	still_sold
}

# unit prints the values of a setting in the installed unit.
unit() { sed -n "s/^$1=-\?//p" /usr/lib/systemd/system/holdfast.service; }

# serve_as_unit sets the array serve to the unit's user, environment and command.
serve_as_unit() {
	local settings
	settings=$(sed '/^#/d' "$(unit EnvironmentFile)")
	# shellcheck disable=SC2206,SC2207 # lists
	serve=(setpriv --reuid "$(unit User)" --regid "$(unit Group)" --init-groups --no-new-privs --bounding-set=-all
		env --ignore-environment --chdir=/ $(unit Environment) $settings $(unit ExecStart))
}

isolated_deb() {
	local deb=dist/holdfast_${VERSION}_$native.deb client=(/usr/bin/holdfast)
	# Hide an installation on this machine, and the rules by which containers skip manuals and restarts.
	dpkg --purge holdfast 2>/dev/null
	rm -rf /etc/holdfast /var/lib/holdfast /etc/systemd/system/holdfast* /etc/dpkg/dpkg.cfg.d /usr/sbin/policy-rc.d
	rm -f /var/lib/man-db/auto-update # Indexing all manuals is slow.

	dpkg --install "$deb"
	expect "" dpkg --verify holdfast
	expect "$VERSION $COMMIT" version_of "${client[@]}"
	expect $'root 600\nroot 600\nholdfast 750' stat -c '%U %a' /etc/holdfast/{holdfast,relay}.env /var/lib/holdfast
	expect /usr/share/man/man1/holdfast-serve.1.gz man --manpath /usr/share/man --where holdfast-serve
	ls /usr/share/{bash-completion/completions/holdfast,doc/holdfast/copyright} >/dev/null
	grep -hoP '^Documentation=file:\K.*' /usr/lib/systemd/system/holdfast{,-relay}.service | xargs ls >/dev/null
	systemd-analyze verify --recursive-errors=no holdfast.service holdfast-relay.service
	serve_as_unit
	sell_and_crash
	expect "" ss --no-header --listening --tcp not src 127.0.0.1

	echo "-- an upgrade keeps the settings and the orders"
	echo HOLDFAST_LOG_FORMAT=json >>/etc/holdfast/holdfast.env
	dpkg-deb --raw-extract "$deb" "$work/next"
	sed -i '/^Version:/s/$/+1/' "$work/next/DEBIAN/control"
	dpkg-deb -Znone --build "$work/next" "$work/next.deb"
	dpkg --install "$work/next.deb"
	expect HOLDFAST_LOG_FORMAT=json tail -n 1 /etc/holdfast/holdfast.env
	stop
	serve_as_unit
	start
	still_sold
	stop

	echo "-- a purge keeps the orders"
	systemctl enable holdfast
	dpkg --purge holdfast
	expect "" find /etc/systemd /usr/bin -name 'holdfast*'
	[[ ! -e /etc/holdfast ]] || fail "the purge has left /etc/holdfast"
	record_systemctl
	expect "" units_changed_by --install "$deb"
	start
	still_sold
	stop

	echo "-- under systemd, an upgrade restarts and a removal stops"
	expect "try-restart holdfast.service holdfast-relay.service" units_changed_by --install "$work/next.deb"
	expect "stop holdfast-relay.service holdfast.service" units_changed_by --remove holdfast
}

# record_systemctl makes systemd appear to run, and replaces systemctl with a script that logs calls.
record_systemctl() {
	mkdir -p /run/systemd/system
	printf '#!/bin/sh\necho "$*" >>/run/systemctl.log\n' >"$(type -P systemctl)"
}

# units_changed_by runs dpkg, and prints its calls of systemctl that name one of our units.
units_changed_by() {
	: >/run/systemctl.log
	dpkg "$@" >&2
	grep -q daemon-reload /run/systemctl.log || fail "dpkg $* did not reload the units"
	sed -n 's/--[a-z]* //g; /holdfast/p' /run/systemctl.log
}

# unpack_image selects an architecture from the index, and makes a runtime bundle of that name.
unpack_image() {
	skopeo --insecure-policy --override-arch "$1" copy --quiet "oci-archive:dist/holdfast_${VERSION}_oci.tar:$VERSION" "oci:$work/oci:$1"
	expect "$1 $COMMIT" skopeo inspect --format '{{.Architecture}} {{index .Labels "org.opencontainers.image.revision"}}' "oci:$work/oci:$1"
	umoci unpack "${@:2}" --image "$work/oci:$1" "$work/$1"
}

# image prints a setting of the unpacked image.
image() { skopeo inspect --config "oci:$work/oci:$native" | jq -cr ".config | $1"; }

isolated_image() {
	local root=$work/$native/rootfs line
	unpack_image "$native"
	image '"USER \(.User)", "ENTRYPOINT \(.Entrypoint)", "CMD \(.Cmd)", "ENV \(.Env[])", "VOLUME \(.Volumes | keys[])"' |
		while read -r line; do
			grep -qxF "$line" deploy/Dockerfile || fail "the image has '$line', but deploy/Dockerfile does not"
		done
	expect $'0 1777\n65532 750' stat -c '%u %a' "$root"/{tmp,var/lib/holdfast}
	openssl x509 -noout -in "$root/etc/ssl/certs/ca-certificates.crt"

	# Every container runtime provides /proc.
	mount --mkdir -t proc proc "$root/proc"
	# shellcheck disable=SC2207 # lists
	client=(env --ignore-environment $(image '.Env[]') "$(type -P chroot)" --userspec "$(image .User)" "$root" $(image '.Entrypoint[]'))
	serve=("${client[@]}" "$(image '.Cmd[]')")
	expect "$VERSION $COMMIT" version_of "${client[@]}"
	sell_and_crash
	stop
}

# isolate runs a function as the first process of new namespaces, so nothing outlives it. Its root is
# an overlay whose changes are in memory. The overlay has none of the machine's other mounts.
isolate() {
	local sudo=()
	((EUID == 0)) || sudo=(sudo)
	"${sudo[@]}" env --ignore-environment PATH="/usr/sbin:/usr/bin:/sbin:/bin" VERSION="$VERSION" COMMIT="$COMMIT" \
		unshare --mount --net --pid --fork --kill-child bash -euc '
			mount -t tmpfs tmpfs "$1"
			root=$1/merged
			mkdir "$1"/{upper,scratch,merged}
			mount -t overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/scratch" overlay "$root"
			mount -t proc proc "$root/proc"
			mount --bind -o ro /dev "$root/dev"
			mount -t tmpfs -o mode=755 tmpfs "$root/run"
			mount -t tmpfs tmpfs "$root/tmp"
			mount --mkdir --bind -o ro . "$root/run/source"
			ip link set lo up
			exec chroot "$root" /run/source/deploy/release/check.sh "$2"
		' isolate "$work" "$1" </dev/null
}

check_deb() { isolate isolated_deb; }
check_image() { isolate isolated_image; }

# check_module publishes a copy of HEAD in a module proxy on disk, and uses it as a stranger would.
check_module() {
	local address=example.com/team/holdfast tag=v$RELEASE
	local versions=$work/proxy/$address/@v
	mkdir -p "$work"/{source,shop} "$versions"
	git archive HEAD | tar -x -C "$work/source"
	cd "$work/source"
	export GIT_CONFIG_GLOBAL=/dev/null GIT_{AUTHOR,COMMITTER}_{NAME=test,EMAIL=test@example.com}
	git init --quiet --initial-branch main
	git add --force .
	git commit --quiet --message import
	make address ADDRESS=$address
	git commit --quiet --all --message publish
	grep -qxF "go install $address/cmd/holdfast@$tag" docs/operating/install.md
	grep -qF -- "-X $address/cmd/holdfast/cli.commit" deploy/Dockerfile
	go list -deps -test ./... >/dev/null
	go test -trimpath ./internal/testkit/lint

	echo "-- only the unmodified tag has the plain version"
	expect "$RELEASE-snapshot" identified_version
	git tag --annotate --message release "$tag"
	expect "$RELEASE" identified_version
	echo >>README.md
	expect "$RELEASE-snapshot" identified_version

	echo "-- the module installs, and another module imports the client"
	git archive --prefix "$address@$tag/" --output "$versions/$tag.zip" "$tag"
	cp go.mod "$versions/$tag.mod"
	echo "{\"Version\": \"$tag\"}" >"$versions/$tag.info"
	echo "$tag" >"$versions/list"
	# The real module cache provides the dependencies. A second one takes the made-up module.
	go mod download
	GOPROXY=file://$work/proxy,file://$(go env GOMODCACHE)/cache/download
	export GOPROXY GOSUMDB=off GOMODCACHE=$work/modules GOBIN=$work/bin GOFLAGS="-modcacherw -trimpath -ldflags=-s"
	cd "$work/shop"
	go install "$address/cmd/holdfast@$tag"
	expect "$RELEASE " version_of "$GOBIN/holdfast"
	go mod init example.com/shop
	cp "$work/source/client/example_test.go" .
	go get "$address/client@$tag"
	go test -vet=off .
}

identified_version() { identify && echo "$VERSION"; }

require dpkg
native=$(dpkg --print-architecture)
if [[ ${1-} == isolated_* ]]; then
	[[ $$ == 1 && $PWD == /run/source ]] || fail "$1 would change this machine; run check.sh ${1#isolated_}"
	work=/tmp
	"$1"
	exit
fi

require go git make helm umoci skopeo jq curl unzip openssl man ss systemd-analyze
identify
(($#)) || set -- files deb image module
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
for name; do
	declare -F "check_$name" >/dev/null || fail "no check $name; there are: files deb image module"
	[[ $name == module || -f dist/SHA256SUMS ]] || fail "dist is incomplete; run make release first"
	echo "-- $name"
	work=$(mktemp -d -p "$scratch")
	("check_$name")
done
