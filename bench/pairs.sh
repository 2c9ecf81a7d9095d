#!/usr/bin/env bash
# Compares the nodes' CPU time per order of two binaries, in alternating pairs:
#
#   [ONLY="single refusals"] [POLLERS=5] bench/pairs.sh OLD NEW [PAIRS]
#   NODES=1 ONLY=single OLD_FLAGS="--feed-bytes 0" bench/pairs.sh ./holdfast ./holdfast
#
# It prints NEW/OLD for single orders, batches and refusals on NODES nodes, for the restart of one
# node, and for a second of idling. OLD generates all load.
# Needs curl, ports 9611 to 9633 and an otherwise idle machine.
#
# ONLY selects measurements; single is the scenario hot, and refusals is soldout. POLLERS is the
# number of clients that poll /v1/watch during the sales of NEW, spread over the nodes. NODES is 1
# or 3, the default. OLD_FLAGS are added to the nodes of OLD, so that a binary can be compared
# with itself. The script fails if a node's change feed has a gap after a sale.
set -euo pipefail
(($# >= 2)) || { echo "usage: $0 OLD NEW [PAIRS]" >&2; exit 2; }
declare -A binary=([old]=$1 [new]=$2)
all="single batches refusals restart idle"
read -ra names <<<"${ONLY:-$all}"
for name in "${names[@]}"; do
	[[ " $all " == *" $name "* ]] || { echo "ONLY has $name; choose from: $all" >&2; exit 2; }
done
pairs=${3:-9} dir=$(mktemp -d) host=127.0.0.1 nodes=${NODES:-3}
[[ $nodes == [13] ]] || { echo "NODES must be 1 or 3" >&2; exit 2; }
declare -A flags=([old]=${OLD_FLAGS:-} [new]="")

stop() {
	jobs -p | xargs -r kill -9 || true
	wait
} 2>/dev/null
trap 'stop; rm -rf "$dir"' EXIT

# serve BUILD NUMBER FLAGS...
serve() {
	local extra
	read -ra extra <<<"${flags[$1]}"
	"${binary[$1]}" serve --node-id "n$2" --data-dir "$dir/n$2" --bootstrap-wait 100ms \
		--http "$host:96${2}1" --admin "$host:96${2}2" --peer "$host:96${2}3" "${extra[@]}" "${@:3}" &>>"$dir/log" &
}

await() {
	local deadline=$((SECONDS + 120))
	until "$@" &>/dev/null; do
		((SECONDS < deadline)) || { tail "$dir/log" >&2; exit 1; }
		sleep 0.1
	done
}

# counters NODES prints the CPU seconds and the decided orders of the first NODES nodes.
counters() {
	curl -fs "$host:96[1-$1]2/metrics" | awk '
		/^process_cpu_seconds_total/ {cpu += $2}
		/^holdfast_actors_orders_total.*accepted|^holdfast_api_problems_total.*sold_out/ {n += $2}
		END {printf "%f %d\n", cpu, n}'
}

# load TARGETS FLAGS...
load() {
	"${binary[old]}" bench --admin-addr "http://$host:9612" --duration 1m --target "$@" &>>"$dir/log" &
}
decided() { (($(counters "$1" | cut -d' ' -f2) >= $2)); }

# addresses PREFIX SUFFIX lists one address of each node.
addresses() { seq -s, -f "$1$host:96%g$2" "$nodes"; }

# cluster BUILD starts empty nodes.
cluster() {
	local n
	rm -rf "$dir"/n?
	for n in $(seq "$nodes"); do serve "$1" "$n" --join "$(addresses "" 3)"; done
	await curl -fs --fail-early "$host:96[1-$nodes]2/readyz"
	await "${binary[$1]}" cluster check --admin-addr "http://$host:9612"
}

# sale BUILD NAME FLAGS... samples a running sale, which leaves out its setup and its audit.
sale() {
	local n before pollers=()
	cluster "$1"
	if [[ $1 == new ]]; then
		for n in $(seq "${POLLERS:-0}"); do
			"${binary[new]}" top --admin-addr "http://$host:96$((n % nodes + 1))2" >/dev/null 2>>"$dir/log" &
			pollers+=($!)
		done
	fi
	load "$(addresses http:// 1)" "${@:3}"
	await decided "$nodes" 5000
	before=$(counters "$nodes")
	sleep 4
	echo "$before $(counters "$nodes")" | awk '{print ($3 - $1) / ($4 - $2)}' >>"$dir/$2.$1"
	curl -fs "$host:96[1-$nodes]2/metrics" | awk '/^holdfast_feed_gaps_total/ && !/snapshot/ && $2 > 0 {print; gap = 1} END {exit gap}' >&2
	for n in "${pollers[@]}"; do kill -0 "$n" || { tail "$dir/log" >&2; exit 1; }; done
	stop
}

# idle BUILD measures the share of a core that a node uses without requests.
idle() {
	local before
	cluster "$1"
	sleep 5 # Nodes exchange their status more often after a change.
	before=$(counters "$nodes")
	sleep 6
	echo "$before $(counters "$nodes")" | awk -v nodes="$nodes" '{print ($3 - $1) / 6 / nodes}' >>"$dir/idle.$1"
	stop
}

# record BUILD leaves the directory of a node that was killed after about a million orders. Each
# build writes its own, because it may not read the other's format.
declare -A recorded
record() {
	serve "$1" 1 --sink none
	await curl -fs "$host:9612/readyz"
	load "http://$host:9611" --batch 100
	await decided 1 1000000
	kill -9 $!
	sleep 1 # The orders in flight are decided.
	recorded[$1]=$(counters 1 | cut -d' ' -f2)
	stop
	mv "$dir/n1" "$dir/killed.$1"
}

# restart BUILD replays the recorded log, and measures the CPU time per order.
restart() {
	rm -rf "$dir"/n?
	cp -a "$dir/killed.$1" "$dir/n1"
	serve "$1" 1 --sink none
	await curl -fs "$host:9612/readyz"
	counters 1 | awk -v orders="${recorded[$1]}" '{print $1 / orders}' >>"$dir/restart.$1"
	stop
}

if [[ ${names[*]} == *restart* ]]; then
	record old
	record new
fi

order=(old new)
for _ in $(seq "$pairs"); do
	for name in "${names[@]}"; do
		for build in "${order[@]}"; do
			case $name in
			single) sale "$build" single ;;
			batches) sale "$build" batches --batch 100 ;;
			refusals) sale "$build" refusals --scenario soldout --batch 100 ;;
			restart | idle) "$name" "$build" ;;
			esac
		done
	done
	order=("${order[1]}" "${order[0]}")
done
spread() { sort -g | awk '{r[NR] = $1} END {printf "%.4g (%.4g to %.4g)", r[int((NR + 1) / 2)], r[1], r[NR]}'; }
for name in "${names[@]}"; do
	ratio=$(paste "$dir/$name.new" "$dir/$name.old" | awk '{print $1 / $2}' | spread)
	printf '%-9s median %s; CPU seconds of NEW: %s\n' "$name" "$ratio" "$(spread <"$dir/$name.new")"
done
