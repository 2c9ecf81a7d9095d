// The table of views. The address #name/rest opens a view. A row has these members:
//
//   title
//   describe(state)  returns the element main
//   open(rest)       returns state[name], on every navigation and after signing out
//   load(state)      runs after every poll, and returns the members of the state to replace
//   needs            a key of rolesThatMay
//   heading(state)   replaces the title above the view
//   actions(state)   returns the buttons beside the heading
//   link(state)      replaces the address of the tab
//   parent           names the view whose tab this view shares
//   unsaved(state)   reports whether leaving the view would lose input
//
// Only the first two are required.

import { saleActions } from './actions.js';
import { auditView, loadAudit } from './audit.js';
import { clusterView, loadCluster } from './cluster.js';
import { creationView, editorActions, editorHeading, editorUnsaved, editorView, loadEditor, openCreation, openEditor } from './editor.js';
import { decode, ordersLink, saleLink, skusLink } from './format.js';
import { limitsView, loadLimits } from './limits.js';
import { loadOrder, openOrder, orderActions, orderHeading, orderView } from './order.js';
import { loadOrders, openOrders, ordersActions, ordersView } from './orders.js';
import { loadPromotions, openPromotions, promotionsView } from './promotions.js';
import { loadRefunds, refundsActions, refundsView } from './refunds.js';
import { saleHeading, saleView } from './sale.js';
import { loadSKUs, openSKUs, skusActions, skusView } from './skus.js';
import { loadVariants } from './variants.js';

export const views = {
  sale: { title: 'Sale', describe: saleView, load: loadVariants, heading: saleHeading, actions: saleActions, link: (s) => saleLink(s.sku) },
  orders: {
    title: 'Orders', needs: 'orders', describe: ordersView, open: openOrders, load: loadOrders, actions: ordersActions,
    link: (s) => ordersLink(s.view === 'order' ? s.orders?.query : {}),
  },
  order: {
    title: 'Order', parent: 'orders', needs: 'orders', describe: orderView, open: openOrder, load: loadOrder,
    heading: orderHeading, actions: orderActions,
  },
  refunds: { title: 'Refunds', needs: 'orders', describe: refundsView, open: () => ({}), load: loadRefunds, actions: refundsActions },
  skus: {
    title: 'SKUs', describe: skusView, open: (rest) => openSKUs(decode(rest)), load: loadSKUs, actions: skusActions,
    link: (s) => skusLink(s.skus.prefix),
  },
  create: { title: 'New SKU', parent: 'skus', needs: 'admin', describe: creationView, open: openCreation, unsaved: (s) => s.create.edited.length > 0 },
  edit: {
    title: 'Settings', parent: 'skus', describe: editorView, open: openEditor, load: loadEditor, heading: editorHeading, actions: editorActions,
    unsaved: editorUnsaved,
  },
  promotions: { title: 'Promotions', needs: 'read', describe: promotionsView, open: openPromotions, load: loadPromotions },
  limits: { title: 'Limits', describe: limitsView, open: () => null, load: loadLimits, unsaved: (s) => s.limits?.edited.length > 0 },
  cluster: { title: 'Cluster', describe: clusterView, load: loadCluster },
  audit: { title: 'Audit log', needs: 'read', describe: auditView, open: () => null, load: loadAudit },
};
