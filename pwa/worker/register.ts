// Registers the service worker, the only script URL that the Trusted Types policy allows.

declare const trustedTypes:
  | {
      createPolicy(
        name: string,
        rules: { createScriptURL(url: string): string },
      ): { createScriptURL(url: string): string }
    }
  | undefined

const WORKER = '/sw.js'
let url: string | undefined

/** `scope` is `/` for the app. Other scopes hold another sender's push subscription. */
export function register(scope: string): Promise<ServiceWorkerRegistration> {
  const rules = { createScriptURL: () => WORKER }
  // A Trusted Types policy can be created only once.
  url ??=
    typeof trustedTypes === 'undefined'
      ? WORKER
      : trustedTypes.createPolicy('sw', rules).createScriptURL(WORKER)
  return navigator.serviceWorker.register(url, { scope })
}
