package reconcile

// finding is a kind of difference in one situation. A kind has several findings if the step that
// is right for one would lose money in another.
type finding struct{ kind, nextStep string }

const (
	reportIt = "'holdfast order pay ORDER --payment-id PAYMENT --amount MINOR_UNITS --revision CHARGED_REVISION'"
	markIt   = "'holdfast order refunded ORDER --payment-id PAYMENT'"
)

var (
	unknownPayment = finding{"unknown_payment", "Look up the payment's order at the provider. " +
		"Unless that order has another ID of the same charge, run " + reportIt + ", which sells it or records a refund."}
	unknownAndReversed = finding{"unknown_payment", "Money of this payment has gone back to the buyer, so do not report it as paid. " +
		"Look up its order at the provider. When all of it is back, run " + markIt + "."}
	lostInRestore = finding{"unknown_payment", "A restore has lost this payment. " +
		"Repeat its refund, or its order and payment, as in the guide \"Recovery after a restore\"."}
	missingPayment = finding{"missing_payment", "Look up the payment at the provider; it may be in another statement. " +
		"If it never succeeded, refund nothing: collect the money, or stop the shipment and run 'holdfast order return ORDER'."}
	missingAndRefused = finding{"missing_payment", "The payment bought nothing. Look it up at the provider; it may be in another statement. " +
		"If it never succeeded, refund nothing, and close the refund with " + markIt + "."}
	noPayment = finding{"no_payment", "The order is sold, but has no payment. " +
		"If the buyer has paid, run " + reportIt + ". Otherwise collect the money, or run 'holdfast order return ORDER'."}
	chargedLess = finding{"amount_differs", "The provider received less than Holdfast expects. " +
		"Unless a gift card paid the rest, collect it, and check the amount that your webhook reports."}
	chargedMore = finding{"amount_differs", "The provider received more than your shop reported. " +
		"Check the statement for repeated rows, and that your webhook's amount includes shipping. Refund only a real excess."}
	refusedAmount = finding{"amount_differs", "The payment bought nothing, and a missing refund would be listed separately. " +
		"Check the amount that your webhook reports."}
	refundUnrecorded = finding{"refund_unrecorded", "The provider refunded more than Holdfast has recorded. " +
		"If goods came back, first keep your shop from refunding them again, which it may do automatically. " +
		"Then run 'holdfast order return ORDER --sku SKU --qty N'. " +
		"Otherwise it is goodwill or a double refund."}
	refundMissing = finding{"refund_missing", "Holdfast has a return or a paid refund that the statement lacks. " +
		"Unless the provider shows a refund that this statement does not cover, refund the difference."}
	refundDue = finding{"refund_missing", "The payment bought nothing, and its refund is still due. " +
		"Unless the provider shows a newer refund, refund the difference. Then run " + markIt + "."}
	refundShared = finding{"refund_missing", "The payment was reported for several orders, and some of its refunds are missing. " +
		"Check at the provider which orders it was for, and refund only those. For a refund that was due, then run " + markIt + "."}
	refundUnmarked = finding{"refund_unmarked", "The provider has refunded the payment, but Holdfast still lists it as due. " +
		"Do not refund again; run " + markIt + "."}
	chargedBack = finding{"chargeback", "The buyer's bank has taken the money back, or may do so. Do not refund it as well. " +
		"Respond at the provider, and stop the shipment if you can."}
	otherCurrency = finding{"other_currency", "The payment is not in the currency of --currency, so its amounts were not compared. " +
		"Check its value, and that your webhook checks the currency."}
)
