-- Returns 1 if the order was accepted. Fences the key if it is unused.
-- KEYS: orders by key. ARGV: key, user, quantity.
local before = redis.call('HGET', KEYS[1], ARGV[1])
if before == ARGV[3] .. ' ' .. ARGV[2] then return 1 end
if before and before ~= 'fenced' then return -5 end
redis.call('HSET', KEYS[1], ARGV[1], 'fenced')
return -4
