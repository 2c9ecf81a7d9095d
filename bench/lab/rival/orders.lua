-- The whole life of an order with one or more lines. The return codes are listed in redis.go.
-- ARGV: the prefix of all keys, a function of the table `steps`, and its arguments.
--
--   {SKU}:sku     hash: stock, available, sold, limit; availableVARIANT and soldVARIANT
--   {SKU}:users   hash: units by user
--   {SKU}:orders  hash: JSON or "fenced" by idempotency key; a cart is stored under its first SKU
--   deadlines     sorted set: the held orders by their deadline
--
-- An order's `units` map each SKU to a quantity. The script computes the names of its
-- keys, which a single primary allows and Redis Cluster does not.
local prefix, call = ARGV[1], redis.call
local deadlines = prefix .. 'deadlines'

local function key(sku, name) return prefix .. '{' .. sku .. '}:' .. name end

local function load(sku, id)
  local text = call('HGET', key(sku, 'orders'), id)
  if text == 'fenced' then return {state = 'fenced'} end
  return text and cjson.decode(text)
end

local function store(sku, id, order)
  call('HSET', key(sku, 'orders'), id, cjson.encode(order))
  return 1
end

-- Returns why the user cannot have these additional units, or nil.
local function refusal(user, units, variant)
  for sku, qty in pairs(units) do
    if qty > 0 then
      local s = call('HMGET', key(sku, 'sku'), 'available' .. (variant or ''), 'limit')
      if not s[1] then return -6 end
      local available, limit = tonumber(s[1]), tonumber(s[2])
      if limit > 0 and qty + (call('HGET', key(sku, 'users'), user) or 0) > limit then return -3 end
      if available == 0 then return -1 end
      if available < qty then return -2 end
    end
  end
end

-- Takes units from the stock if sign is 1, and puts them back if it is -1.
local function take(user, units, sign, variant)
  for sku, qty in pairs(units) do
    if qty ~= 0 then
      call('HINCRBY', key(sku, 'sku'), 'available' .. (variant or ''), -sign * qty)
      call('HINCRBY', key(sku, 'users'), user, sign * qty)
    end
  end
end

local function sell(units, sign, variant)
  for sku, qty in pairs(units) do call('HINCRBY', key(sku, 'sku'), 'sold' .. (variant or ''), sign * qty) end
end

local steps = {}

function steps.place(sku, id, user, units, deadline, variant)
  local request, before = redis.sha1hex(user .. units .. (variant or '')), load(sku, id)
  if before then
    if before.state == 'fenced' then return -4 end
    return before.request == request and 2 or -5
  end
  units = cjson.decode(units)
  local code = refusal(user, units, variant)
  if code then return code end
  take(user, units, 1, variant)
  if deadline ~= '0' then call('ZADD', deadlines, deadline, sku .. '\n' .. id) end
  return store(sku, id, {state = 'held', user = user, units = units, variant = variant, revision = 1, request = request})
end

-- Only the difference is taken, so a user at a limit can replace a line.
function steps.change(sku, id, revision, units)
  local order = load(sku, id)
  if not order or order.state ~= 'held' then return -7 end
  if order.revision ~= tonumber(revision) then return -8 end
  units = cjson.decode(units)
  local more = {}
  for s, qty in pairs(order.units) do more[s] = -qty end
  for s, qty in pairs(units) do more[s] = (more[s] or 0) + qty end
  local code = refusal(order.user, more)
  if code then return code end
  take(order.user, more, 1)
  order.units, order.revision = units, order.revision + 1
  return store(sku, id, order)
end

function steps.pay(sku, id, revision, payment)
  local order = load(sku, id)
  if order and order.payment == payment then return 2 end
  if not order or order.state ~= 'held' then return -7 end
  if revision ~= '0' and order.revision ~= tonumber(revision) then return -8 end
  sell(order.units, 1, order.variant)
  call('ZREM', deadlines, sku .. '\n' .. id)
  order.state, order.payment = 'confirmed', payment
  return store(sku, id, order)
end

-- Moves an order from one state to another and puts its units back.
function steps.release(sku, id, from, to)
  local order = load(sku, id)
  if order and order.state == to then return 2 end
  if not order or order.state ~= from then return -7 end
  take(order.user, order.units, -1, order.variant)
  if from == 'held' then call('ZREM', deadlines, sku .. '\n' .. id) else sell(order.units, -1, order.variant) end
  order.state = to
  return store(sku, id, order)
end

-- Returns the number of holds that it has ended.
function steps.expire(now, most)
  local due = call('ZRANGEBYSCORE', deadlines, 0, now, 'LIMIT', 0, most)
  for _, member in ipairs(due) do
    local sku, id = string.match(member, '^(.-)\n(.*)$')
    steps.release(sku, id, 'held', 'expired')
  end
  return #due
end

-- Returns 1 if the order was accepted. Fences the key if it is unused.
function steps.resolve(sku, id, user)
  local order = load(sku, id)
  if not order then call('HSET', key(sku, 'orders'), id, 'fenced') end
  return order and order.user == user and 1 or -4
end

return steps[ARGV[2]](unpack(ARGV, 3))
