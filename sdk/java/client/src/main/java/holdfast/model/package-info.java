/**
 * The requests, responses and events of the API, generated from its OpenAPI document.
 *
 * <p>All records are immutable. An optional field that is absent is null. Amounts are in the
 * currency's minor unit, such as cents.
 */
package holdfast.model;
