#!/bin/bash
# Replaces the programs with which "Go to production" reaches and manages machines. The name of the
# link selects the program. A machine is a network namespace with its own /etc and /var/lib, which
# are in $MACHINES/ADDRESS.
set -euo pipefail

# unit prints the values of a setting in the installed unit.
unit() { sed -n "s/^$1=-\?//p" /etc/holdfast.service; }

# as_service replaces this process with a command that has the unit's user and environment.
as_service() {
	# shellcheck disable=SC2046 # lists
	exec setpriv --reuid "$(unit User)" --regid "$(unit Group)" --clear-groups \
		env --chdir=/ $(unit Environment) $(sed '/^#/d' "$(unit EnvironmentFile)") "$@"
}

start() {
	: >~/ready
	# shellcheck disable=SC2046 # a list
	as_service $(unit ExecStart | sed 's|^/usr/bin/||') >~/ready 2>>~/journal &
	echo $! >~/pid
}

running() { grep -qs '^State:[^Z]*$' "/proc/$(<~/pid)/status"; }

case "${0##*/} $*" in
"ssh "*)
	machine=$MACHINES/$1
	# shellcheck disable=SC2086 # a list
	exec "$IP" netns exec "$(<"$machine/namespace")" env --ignore-environment $MACHINE_ENV \
		HOME=/var/lib/login PATH="/var/lib/bin:$PATH" login "$machine" "${*:2}" </dev/null
	;;
"login "*)
	# The user holdfast cannot enter the directory of the test binary.
	mount --bind "$(type -P holdfast)" "$1/lib/bin/holdfast"
	mount --rbind "$1/lib" /var/lib
	mount --bind "$1/etc" /etc
	cd
	exec bash --norc -c "$2"
	;;
"scp "*)
	target=${!#}
	cp "${@:1:$#-1}" "$MACHINES/${target%%:*}/lib/login/${target#*:}"
	;;
"sudo "*) exec "$@" ;;
"apt install -y "*)
	# The test's package is an archive of the unit and its settings.
	tar -xf "$3" -C /etc holdfast.service holdfast.env
	echo holdfast:x:64123:64123::/:/bin/false >>/etc/passwd
	echo holdfast:x:64123: >>/etc/group
	install -D -m 0600 -t /etc/holdfast /etc/holdfast.env
	install -d -m 0750 -o holdfast -g holdfast /var/lib/holdfast
	;;
"systemd-run --pipe --uid=$(unit User) -p EnvironmentFile=$(unit EnvironmentFile) -p LimitNOFILE=$(unit LimitNOFILE) "*)
	as_service "${@:7}"
	;;
"systemctl enable --now --no-block holdfast") start ;;
"systemctl enable --now holdfast" | "systemctl start holdfast")
	start
	until [[ -s ~/ready ]]; do
		running
		sleep 0.2
	done
	;;
"systemctl kill --signal=KILL holdfast") kill -KILL "$(<~/pid)" ;;
"systemctl stop holdfast") while running; do sleep 0.2; done ;;
*)
	echo "machine.sh cannot run: ${0##*/} $*" >&2
	exit 1
	;;
esac
