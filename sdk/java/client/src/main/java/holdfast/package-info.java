/**
 * The client for Holdfast. Start with {@link holdfast.HoldfastClient} and {@link
 * holdfast.OrderService}.
 *
 * <p>To read the code, follow a call:
 *
 * <ol>
 *   <li>A service encodes a {@code Request} on the caller's thread, and passes it to the {@code
 *       Dispatcher}.
 *   <li>A {@code Call} makes attempts until the outcome is known or the time has run out.
 *   <li>The {@code Grouper} joins concurrent attempts into batches.
 *   <li>The {@code Transport} picks a node from {@code Routes}, and runs an {@code Exchange} on a
 *       worker thread.
 *   <li>The {@code Dispatcher} wakes the caller, or completes the future on a callback thread.
 * </ol>
 *
 * <p>The state of steps 2 to 4 belongs to one thread, the {@code EventLoop}, and needs no locks.
 * That thread never blocks and never runs the application's code.
 */
package holdfast;
