create table if not exists shipments (
  id bigint auto_increment primary key,
  order_id varchar(32) not null unique,
  buyer varchar(255), -- null if the user was erased
  sku varchar(128) not null,
  qty bigint not null,
  created_at timestamp not null default current_timestamp
) engine = InnoDB character set utf8mb4 collate utf8mb4_bin;
