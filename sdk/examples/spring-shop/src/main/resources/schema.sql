create table if not exists shipments (
  id bigint auto_increment primary key,
  order_id varchar(32) not null unique,
  -- After a restore of Holdfast, a lost order is placed again with a new ID and the same charge.
  charge varchar(255) unique,
  buyer varchar(255), -- null if the user was erased
  sku varchar(128) not null,
  qty bigint not null,
  created_at timestamp not null default current_timestamp
) engine = InnoDB row_format = dynamic character set utf8mb4 collate utf8mb4_bin;
