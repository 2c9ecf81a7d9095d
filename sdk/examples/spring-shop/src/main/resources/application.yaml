holdfast:
  nodes: http://127.0.0.1:8080

shop:
  prices:
    sneaker: 9900

server:
  address: 127.0.0.1 # The shop trusts X-User, so only your gateway may reach it.
  port: 3000

spring:
  datasource:
    url: jdbc:mariadb://127.0.0.1:3306/shop
    username: shop
  sql.init.mode: always
  mvc.problemdetails.enabled: true
  kafka:
    bootstrap-servers: 127.0.0.1:9092
    consumer:
      group-id: shipping
      auto-offset-reset: earliest # A new group must not skip the orders that are already paid.

management.endpoints.web.exposure.include: health, metrics
logging.level.org.apache.kafka: warn
