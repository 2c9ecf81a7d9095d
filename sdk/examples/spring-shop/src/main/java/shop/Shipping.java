package shop;

import holdfast.HoldfastJson;
import holdfast.model.FeedEvent;
import holdfast.model.OrderConfirmedEvent;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.stereotype.Component;

/**
 * Adds one row to the warehouse's table {@code shipments} for each paid order.
 *
 * <p>Spring commits a record's offset after the listener has returned, so a crash repeats events
 * and loses none. The table's unique keys drop the repeats, even between instances of the shop.
 *
 * <p>It ignores the catalogue, because a product can be removed while its paid orders wait here.
 */
@Component
class Shipping {
  private static final Logger log = LoggerFactory.getLogger(Shipping.class);

  private final JdbcClient database;

  Shipping(JdbcClient database) {
    this.database = database;
  }

  @KafkaListener(topics = "holdfast.events")
  void onEvent(String json) {
    FeedEvent event = HoldfastJson.read(json, FeedEvent.class);
    if (event instanceof OrderConfirmedEvent paid) {
      ship(paid);
    }
  }

  /** This shop's orders have one line. For carts, ship the event's {@code lines} instead. */
  private void ship(OrderConfirmedEvent event) {
    var data = event.data();
    try {
      database
          .sql("insert into shipments (order_id, charge, buyer, sku, qty) values (?, ?, ?, ?, ?)")
          .params(data.order(), data.paymentId(), data.user(), event.sku(), data.qty())
          .update();
      log.info("Shipping order {}", data.order());
    } catch (DuplicateKeyException e) {
      log.info("Dropped a repeat of event {}", event.id());
    }
  }
}
