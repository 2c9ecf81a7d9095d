# Sourced by the scripts of this directory. It changes to the root of the repository.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
umask 022
export LC_ALL=C CGO_ENABLED=0

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# require names all missing programs at once.
require() {
	local program missing=()
	for program; do
		type -P "$program" >/dev/null || missing+=("$program")
	done
	((${#missing[@]} == 0)) || fail "not on PATH: ${missing[*]}; CONTRIBUTING.md lists the packages to install"
}

# identify sets RELEASE, COMMIT and VERSION. Only an unmodified checkout of the release's tag gets
# the plain version.
identify() {
	RELEASE=$(sed -n 's/^const release = "\(.*\)"$/\1/p' cmd/holdfast/cli/version.go)
	[[ -n $RELEASE ]] || fail "cmd/holdfast/cli/version.go lacks the constant release"
	COMMIT=$(git rev-parse HEAD) || fail "a release names its commit; build it in a Git clone"
	[[ -z $(git status --porcelain) ]] || COMMIT+=-modified
	VERSION=$RELEASE
	[[ $(git rev-parse --quiet --verify "refs/tags/v$RELEASE^{commit}") == "$COMMIT" ]] || VERSION+=-snapshot
	export RELEASE COMMIT VERSION
}
