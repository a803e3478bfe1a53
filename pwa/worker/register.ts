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

export function register(): Promise<ServiceWorkerRegistration> {
  const rules = { createScriptURL: () => WORKER }
  const url =
    typeof trustedTypes === 'undefined'
      ? WORKER
      : trustedTypes.createPolicy('sw', rules).createScriptURL(WORKER)
  return navigator.serviceWorker.register(url, { scope: '/' })
}
