package holdfast;

import holdfast.model.Quote;
import holdfast.model.QuoteRequest;
import java.util.concurrent.CompletableFuture;

/** Applies the promotions to a cart. */
public final class QuoteService {
  private final Dispatcher dispatcher;

  QuoteService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /**
   * Returns the price of a cart, and reserves nothing. To buy at this price, order the same lines
   * and codes, with the quote's total as {@code expectedTotal}.
   */
  public Quote create(QuoteRequest params) {
    return create(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #create(QuoteRequest)}, with options. */
  public Quote create(QuoteRequest params, RequestOptions options) {
    return dispatcher.call(createOperation(params, options));
  }

  /** Like {@link #create(QuoteRequest)}, without blocking. */
  public CompletableFuture<Quote> createAsync(QuoteRequest params) {
    return createAsync(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #create(QuoteRequest)}, with options, without blocking. */
  public CompletableFuture<Quote> createAsync(QuoteRequest params, RequestOptions options) {
    return dispatcher.submit(createOperation(params, options));
  }

  private Operation<Quote> createOperation(QuoteRequest params, RequestOptions options) {
    return new Request("quotes.create", "POST", "/v1/quotes")
        .body(params)
        .readOnly()
        .returning(Quote.class, "lines", options);
  }
}
