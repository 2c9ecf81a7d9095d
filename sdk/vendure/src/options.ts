import type { Customer, ProductVariant } from '@vendure/core';
import { Holdfast, type HoldfastOptions, type UpdateSku } from 'holdfast-sdk';

/** The context of the plugin's log messages. */
export const LOG = 'HoldfastPlugin';

/** The settings of a SKU that the plugin does not derive from custom fields. */
export type SkuSettings = Pick<
  UpdateSku,
  'hold_ttl_ms' | 'late_payment_ms' | 'max_qty' | 'max_unpaid' | 'opens_at' | 'closes_at' | 'think_ms' | 'public'
  | 'captcha'
>;

export interface HoldfastPluginOptions extends Omit<HoldfastOptions, 'grouping'> {
  nodes: string | readonly string[];
  adminNodes: string | readonly string[];
  /** Starts the name of each SKU and user. Each shop on a cluster needs another. Default: `vendure-`. */
  prefix?: string | undefined;
  /** `false` sells limited variants only to customers who have an account. Default: `true`. */
  allowGuests?: boolean | undefined;
  /** The key with the role `identity`, or the content of its file. Only the waiting room needs it. */
  identityKey?: string | Uint8Array | undefined;
  /** Returns further settings of a variant's SKU. An omitted setting keeps its value in Holdfast. */
  skuSettings?: ((variant: ProductVariant) => SkuSettings) | undefined;
}

/** What has the stock of a Vendure variant in Holdfast: a SKU, or a variant of its product's SKU. */
export type Item = { sku: string; variant?: string };

/** The checked options, the client, and the names that Vendure's records have in Holdfast. */
export class Link {
  readonly client: Holdfast;
  readonly prefix: string;
  readonly allowGuests: boolean;
  readonly identityKey: HoldfastPluginOptions['identityKey'];
  readonly skuSettings: HoldfastPluginOptions['skuSettings'];

  constructor(options: HoldfastPluginOptions) {
    const { prefix = 'vendure-', allowGuests = true, identityKey, skuSettings, ...client } = options;
    if (!client.nodes?.length || !client.adminNodes?.length) {
      throw new Error("HoldfastPlugin needs the options nodes and adminNodes, such as 'http://127.0.0.1:8080' and 'http://127.0.0.1:8081'.");
    }
    if (!/^[\w.-]{1,64}$/.test(prefix)) {
      throw new Error('The option prefix of HoldfastPlugin must have 1 to 64 letters, digits, dots, dashes or underscores.');
    }
    // Vendure is far slower than one request per order, so grouping would gain nothing.
    this.client = new Holdfast({ ...client, grouping: false });
    this.prefix = prefix;
    this.allowGuests = allowGuests;
    this.identityKey = identityKey;
    this.skuSettings = skuSettings;
  }

  /** Uses IDs, because a variant's field `sku` can be edited and need not be unique. */
  item({ id, productId, customFields }: ProductVariant): Item {
    if (!customFields.sharedLimit) return { sku: `${this.prefix}${id}` };
    return { sku: `${this.prefix}product-${productId}`, variant: String(id) };
  }

  /** Reverses `item`. It returns nothing for a SKU of another shop. */
  variantId({ sku, variant }: Item): string | undefined {
    const name = this.strip(sku);
    return name && (variant ?? name);
  }

  /** Vendure keeps one customer per email address, also for guests. Holdfast gets only the ID. */
  user(customer: Customer): string {
    return `${this.prefix}customer-${customer.id}`;
  }

  clientRef(orderCode: string): string {
    return `${this.prefix}${orderCode}`;
  }

  /** Reverses `clientRef`. A name without the prefix belongs to another shop. */
  strip(name: string | undefined): string | undefined {
    return name?.startsWith(this.prefix) ? name.slice(this.prefix.length) : undefined;
  }
}
