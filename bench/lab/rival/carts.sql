-- The whole life of a cart. Each request is one call of a function, and so one round trip and one
-- transaction. A refusal is an exception whose message is the code.
--
-- Every transaction locks its SKUs last and in the order of their names. That prevents deadlocks,
-- and holds the hot row, which sorts last, only for the commit. A payment locks no SKU at all.
create table stock(
  sku text primary key, stock bigint not null, available bigint not null, user_limit bigint not null
) with (fillfactor = 50);
create table user_units(sku text, user_id text, qty bigint not null, primary key (sku, user_id));
-- A cart is stored under its first SKU. units and requested map each SKU to a quantity.
create table carts(
  sku text, id text, state text not null, user_id text, units jsonb, requested jsonb,
  deadline timestamptz, revision bigint default 1, payment text default '', primary key (sku, id));
create index on carts(deadline) where state = 'held';
create index on carts(user_id);

-- Both functions take units if sign is 1, and put them back if it is -1.
create function take_for_user(buyer text, units jsonb, sign int) returns void language plpgsql as $$
declare
  exceeded boolean;
begin
  with taken as (
    insert into user_units as u select key, buyer, sign * value::bigint from jsonb_each(units)
    on conflict (sku, user_id) do update set qty = u.qty + excluded.qty returning sku, qty)
  select bool_or(qty > (select nullif(user_limit, 0) from stock where sku = taken.sku))
  into exceeded from taken;
  if exceeded then raise 'limit_exceeded'; end if;
end $$;

create function take_stock(units jsonb, sign int) returns void language plpgsql as $$
declare
  line record;
  rest bigint;
begin
  for line in select key, sign * value::bigint as qty from jsonb_each(units) order by key loop
    update stock set available = available - line.qty where sku = line.key returning available into rest;
    if not found then raise 'sku_not_found'; end if;
    if rest < 0 and rest = -line.qty then raise 'sold_out'; end if;
    if rest < 0 then raise 'insufficient_stock'; end if;
  end loop;
end $$;

create function place(text, text, buyer text, wanted jsonb, ttl_ms bigint) returns void language plpgsql as $$
declare
  c carts;
begin
  insert into carts values ($1, $2, 'held', buyer, wanted, wanted, now() + nullif(ttl_ms, 0) * interval '1 ms')
  on conflict do nothing;
  if found then
    perform take_for_user(buyer, wanted, 1);
    perform take_stock(wanted, 1);
    return;
  end if;
  select * into c from carts where sku = $1 and id = $2;
  if c.state = 'fenced' then raise 'fenced'; end if;
  if c.user_id <> buyer or c.requested <> wanted then raise 'idempotency_key_reused'; end if;
end $$;

-- Only the difference is taken, so a user at a limit can replace a line.
create function change(text, text, expected bigint, wanted jsonb) returns void language plpgsql as $$
declare
  c carts;
  more jsonb;
begin
  select * into c from carts where sku = $1 and id = $2 for update;
  if not found or c.state <> 'held' then raise 'invalid_state'; end if;
  if c.revision <> expected then raise 'revision_mismatch'; end if;
  select jsonb_object_agg(k, coalesce((wanted -> k)::bigint, 0) - coalesce((c.units -> k)::bigint, 0))
  into more from jsonb_object_keys(c.units || wanted) k where wanted -> k is distinct from c.units -> k;
  update carts set units = wanted, revision = revision + 1 where sku = $1 and id = $2;
  perform take_for_user(c.user_id, more, 1);
  perform take_stock(more, 1);
end $$;

-- Here and below, || '' keeps the planner, which has no statistics yet, from the index of deadlines.
create function pay(text, text, expected bigint, payment_id text) returns void language plpgsql as $$
declare
  c carts;
begin
  update carts set state = 'confirmed', payment = payment_id
  where sku = $1 and id = $2 and state || '' = 'held' and expected in (0, revision);
  if found then return; end if;
  select * into c from carts where sku = $1 and id = $2;
  if c.state = 'held' then raise 'revision_mismatch'; end if;
  if c.payment is distinct from payment_id then raise 'invalid_state'; end if;
end $$;

-- Moves a cart from one state to another and puts its units back.
create function put_back(text, text, old_state text, new_state text) returns void language plpgsql as $$
declare
  c carts;
begin
  update carts set state = new_state where sku = $1 and id = $2 and state || '' = old_state returning * into c;
  if found then
    perform take_for_user(c.user_id, c.units, -1);
    perform take_stock(c.units, -1);
  elsif not exists (select from carts where sku = $1 and id = $2 and state = new_state) then
    raise 'invalid_state';
  end if;
end $$;

-- Returns the number of holds that it has ended. It updates each SKU once, and does not wait for
-- an fsync, because no reply depends on an expiry alone.
create function expire(most int) returns bigint language plpgsql as $$
declare
  c carts;
  ended jsonb[] := '{}';
begin
  set local synchronous_commit = off;
  for c in select * from carts where state = 'held' and deadline <= now() limit most for update skip locked loop
    update carts set state = 'expired' where sku = c.sku and id = c.id;
    perform take_for_user(c.user_id, c.units, -1);
    ended := ended || c.units;
  end loop;
  perform take_stock(jsonb_object_agg(key, qty), -1)
  from (select key, sum(value::bigint) as qty from unnest(ended) u, jsonb_each(u) group by key) totals;
  return cardinality(ended);
end $$;
