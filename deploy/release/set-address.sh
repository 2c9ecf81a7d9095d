#!/usr/bin/env bash
# Moves the Go module to the address at which the repository is published. See CONTRIBUTING.md.
source "$(dirname "$0")/common.sh"
require go gofmt git

address=${1-}
[[ $address =~ ^[a-z0-9-]+(\.[a-z0-9-]+)+(/[A-Za-z0-9_~-]+(\.[A-Za-z0-9_-]+)*)*$ && ! $address =~ /v[0-9]+$ ]] ||
	fail "'$address' is not a module path; pass a host and a path without scheme or version, such as ADDRESS=example.com/team/holdfast"
[[ -z $(git status --porcelain) ]] || fail "the checkout has changes; commit them first, because most files will be rewritten"

old=$(go list -m | sed 's/\./\\./g')
folders=$(git ls-files '*/*.go' | cut -d/ -f1 | sort -u | paste -sd'|')
# The module's name is also that of the program and its directories. So it counts as the module only
# at the start of a word, and before a top-level folder, "..." or the end of a string.
pattern="(^|[\"'\` ])$old/(($folders)\\b|\\.\\.\\.|\")"
git grep -lzIE "$pattern" -- ':!*/testdata/*' ':!bench/results' | xargs -0 sed -i -E "s#$pattern#\\1$address/\\2#g"
go mod edit -module "$address"
sed -i "s#^const module = .*#const module = \"$address\"#" internal/testkit/lint/arrows.go
sed -i -e '/^<!-- until published -->$/,/^$/d' -e "s#ADDRESS/#$address/#" docs/operating/install.md
git diff --name-only -z '*.go' | xargs -0 --no-run-if-empty gofmt -w
echo "The module is now $address. Review the changes, and commit them."
