#!/usr/bin/env bash
# Compares two binaries under wrk, which sends one HTTP/1.1 request per order, in alternating pairs:
#
#   bench/wrk-pairs.sh OLD NEW [PAIRS]
#
# For queue polls, refusals and orders on one node, it prints the requests per second and the node's
# CPU time per request of both binaries, and NEW/OLD. pairs.sh measures a cluster with the Go client.
# Needs wrk, curl, ports 9641 to 9644 and an otherwise idle machine.
set -euo pipefail
(($# >= 2)) || { echo "usage: $0 OLD NEW [PAIRS]" >&2; exit 2; }
declare -A binary=([old]=$1 [new]=$2)
pairs=${3:-7} dir=$(mktemp -d) host=127.0.0.1 orders=$(dirname "$0")/../sdk/examples/order.lua

stop() {
	jobs -p | xargs -r kill -9 || true
	wait
} 2>/dev/null
trap 'stop; rm -rf "$dir"' EXIT

# serve BUILD lifts the limit on polls, because most polls would otherwise be rejected.
serve() {
	"${binary[$1]}" serve --data-dir "$dir/node" --bootstrap-wait 100ms --max-queue-polls 1000000 \
		--api-keys "$dir/keys" --http "$host:9641" --admin "$host:9642" --peer "$host:9643" \
		--waiting-room "$host:9644" &>>"$dir/log" &
	curl -fs --retry 60 --retry-all-errors --retry-delay 1 "$host:9642/readyz" >/dev/null || { tail "$dir/log" >&2; exit 1; }
}

create() { curl -fsS -X PUT "$host:9642/v1/skus/$1" -H "$authorization" --json "$2" >/dev/null; }

# counters STATUS prints the node's CPU seconds, its responses with STATUS, and all its responses.
counters() {
	curl -fs -H "$authorization" "$host:9642/metrics" | awk -v status="status=\"$1\"" '
		/^process_cpu_seconds_total/ {cpu = $2}
		/^holdfast_api_requests_total.* \/v1\// {all += $NF; if ($0 ~ status) n += $NF}
		END {printf "%f %d %d\n", cpu, n, all}'
}

# measure BUILD NAME STATUS PORT SCRIPT fails unless 99 % of the responses have STATUS.
measure() {
	local before rate
	before=$(counters "$3")
	rate=$(wrk -t1 -c64 -d2s -s "$dir/$5" "http://$host:$4" | awk '/^Requests\/sec/ {print $2}')
	echo "$rate" >>"$dir/$2-rate.$1"
	echo "$before $(counters "$3")" |
		awk '{print 1e6 * ($4 - $1) / ($6 - $3); exit $5 - $2 < 0.99 * ($6 - $3)}' >>"$dir/$2-cpu.$1" ||
		{ echo "$2: too few responses have status $3" >&2; exit 1; }
}

umask 077
for role in identity admin; do
	"${binary[old]}" keys new --name $role --role $role --key-file "$dir/$role.key" >>"$dir/keys" 2>>"$dir/log"
done
authorization="Authorization: Bearer $(<"$dir/admin.key")"
sed "s|{ \[|{ Authorization = \"${authorization#* }\", [|" "$orders" >"$dir/order.lua"
sed 's/"shoe"/"gone"/' "$dir/order.lua" >"$dir/refusal.lua"
sed 's|/v1/orders|/v1/queues/queued/tickets|; s/"sku":"shoe",//' "$dir/order.lua" >"$dir/join.lua"
cat >>"$dir/join.lua" <<LUA
local tickets = io.open("$dir/tickets", "a")
tickets:setvbuf("line")
function response(_, _, body)
  local ticket = body:match('"ticket":"(.-)"')
  if ticket then tickets:write(ticket, "\n") end
end
LUA
cat >"$dir/poll.lua" <<LUA
local polls, n = {}, 0
function init()
  for ticket in io.lines("$dir/tickets") do
    polls[#polls + 1] = wrk.format("GET", "/v1/queues/queued/position", { ["Queue-Ticket"] = ticket })
  end
end
function request()
  n = n % #polls + 1
  return polls[n]
end
LUA

# Every run starts from a copy of this directory, so that the tickets stay valid. A user may poll
# twice a second, so 50,000 tickets are enough for 100,000 polls per second.
serve old
create shoe '{"stock":100000000}'
create gone '{"stock":0}'
create queued '{"stock":1000,"limit_per_user":1,"queue":true}'
touch "$dir/tickets"
while (($(wc -l <"$dir/tickets") < 50000)); do
	wrk -t1 -c64 -d2s -s "$dir/join.lua" "http://$host:9641" >/dev/null
	[[ -s $dir/tickets ]] || { echo "the node issues no tickets" >&2; exit 1; }
done
stop
mv "$dir/node" "$dir/prepared"

order=(old new)
for _ in $(seq "$pairs"); do
	for build in "${order[@]}"; do
		cp -a "$dir/prepared" "$dir/node"
		serve "$build"
		measure "$build" polls 200 9644 poll.lua
		measure "$build" refusals 409 9641 refusal.lua
		measure "$build" orders 201 9641 order.lua
		stop
		rm -r "$dir/node"
	done
	order=("${order[1]}" "${order[0]}")
done
spread() { sort -g | awk -v f="%.$1f" '{r[NR] = $1} END {printf f " (" f " to " f ")", r[int((NR + 1) / 2)], r[1], r[NR]}'; }
for name in {orders,refusals,polls}-{rate,cpu}; do
	printf '%-13s OLD %s, NEW %s, NEW/OLD %s\n' "$name" "$(spread 1 <"$dir/$name.old")" "$(spread 1 <"$dir/$name.new")" \
		"$(paste "$dir/$name.new" "$dir/$name.old" | awk '{print $1 / $2}' | spread 2)"
done
