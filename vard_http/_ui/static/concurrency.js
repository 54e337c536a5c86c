// Limits how many requests the page has in flight for one task.

// A browser opens six connections to a member. Polls and watches need some of them.
const MAX_CONCURRENT_CALLS = 3;

// Calls the asynchronous function `call` for each item, and returns the results in order.
export async function mapConcurrently(items, call) {
  const results = [];
  const queue = items.entries();
  const work = async () => {
    for (const [at, item] of queue) results[at] = await call(item);
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_CALLS }, work));
  return results;
}
