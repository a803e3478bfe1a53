// Registers the service worker, the only script URL that the Trusted Types policy allows.

declare const trustedTypes:
  | {
      createPolicy(
        name: string,
        rules: { createScriptURL(url: string): string },
      ): { createScriptURL(url: string): string }
    }
  | undefined

const SERVICE_WORKER_URL = 'sw.js'

export function registerServiceWorker(): Promise<ServiceWorkerRegistration> {
  const rules = { createScriptURL: () => SERVICE_WORKER_URL }
  const url =
    typeof trustedTypes === 'undefined'
      ? SERVICE_WORKER_URL
      : trustedTypes.createPolicy('sw', rules).createScriptURL(SERVICE_WORKER_URL)
  return navigator.serviceWorker.register(url)
}
