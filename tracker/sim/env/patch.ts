// Replaces methods of production objects, to observe them or to plant a bug in them.

type Method = (...args: never[]) => unknown
type MethodOf<T, K extends keyof T> = Extract<T[K], Method>

/** Replaces a method of one object. `wrap` gets the original, bound to the object. */
export function replaceMethod<T extends object, K extends keyof T>(
  object: T,
  name: K,
  wrap: (original: T[K]) => T[K],
): void {
  object[name] = wrap((object[name] as Method).bind(object) as T[K])
}

/** Calls `listener` with the same arguments after each call of a method. */
export function callAfter<T extends object, K extends keyof T>(
  object: T,
  name: K,
  listener: (...args: Parameters<MethodOf<T, K>>) => void,
): void {
  const original = object[name] as Method
  object[name] = ((...args: Parameters<MethodOf<T, K>>) => {
    const result = original.apply(object, args)
    listener(...args)
    return result
  }) as T[K]
}
