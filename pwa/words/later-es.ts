// The same in Spanish.

import type { LaterWords } from './later-en.ts'

export const laterEs: LaterWords = {
  notices: {
    done: (name) => ({ title: 'Descarga completa', body: name }),
    failed: (name, problem) => ({ title: 'Error en un torrent', body: `${name}: ${problem}` }),
    dying: (name, minutes) => ({
      title: 'No quedan semillas',
      body: `${name} lleva ${minutes} minutos sin semillas. Compártelo para que siga disponible.`,
    }),
    test: () => ({ title: 'Skep', body: 'Las notificaciones funcionan en este dispositivo.' }),
  },
  notifications: 'Notificaciones',
  tellMe: 'Activar las notificaciones en este dispositivo',
  byAgent: 'De tu agente: cuando una descarga se completa o falla.',
  byCluster: 'De tu clúster: cuando uno de tus torrents se queda sin semillas.',
  byPage:
    'Este navegador no dispone de servicio push. Las notificaciones solo aparecen mientras Skep está abierto.',
  private: 'Las notificaciones se cifran para este dispositivo. El servicio push no puede leerlas.',
  installFirst:
    'Para recibir notificaciones, instala Skep como aplicación: elige "Instalar" o "Añadir a pantalla de inicio" en el menú del navegador.',
  install: 'Instalar',
  needsTls: 'Las notificaciones requieren HTTPS o localhost.',
  blocked: 'Las notificaciones están bloqueadas. Permítelas en los ajustes del navegador o del dispositivo.',
  sendTest: 'Enviar una notificación de prueba',
  sent: 'Notificación de prueba enviada.',
  data: 'Uso de datos',
  saver: 'Ahorro de datos',
  saverText: 'Actualiza cada cinco segundos en vez de cuatro veces por segundo y omite los mapas de piezas.',
  giving: 'Compartición',
  slowAfter: 'Limitar la subida al alcanzar un ratio',
  slowText:
    'Los torrents se siguen compartiendo a menor velocidad. El límite no se aplica mientras seas la única semilla.',
  fromRatio: 'Ratio',
  slowly: 'Límite de subida por torrent',
  slowed: 'Ratio alcanzado. La velocidad de subida está limitada.',
  chooseLimit: 'Elige al menos un límite.',
  lowerLimit: 'Si tu límite normal es más bajo, se sigue aplicando.',
  format: 'Formato',
  formats: { v1: 'v1 (todos los clientes)', hybrid: 'Híbrido (v1 y v2)', v2: 'Solo v2' },
  formatText: 'Transmission 3, aria2 y rtorrent necesitan v1.',
  withPasskeys: 'Incluir todas las URL de trackers',
  trackersLeftOut: (n: number) =>
    n === 1
      ? 'Se omitió o acortó 1 URL de tracker porque puede contener tu passkey.'
      : `Se omitieron o acortaron ${n} URL de trackers porque pueden contener tu passkey.`,
  passkeysIncluded: 'Quien reciba este enlace podrá usar tu passkey.',
  labels: 'Etiquetas',
  newLabel: 'Etiqueta nueva',
  addLabel: 'Añadir',
  removeLabel: (label) => `Quitar la etiqueta ${label}`,
  save: 'Guardar',
  comes: (share) => `Descargando a través del relé: ${share}`,
  tooLarge: (most) =>
    `El relé admite archivos de hasta ${most}. Conéctate directamente al agente para guardar este archivo.`,
  nothingHappened: 'No hay eventos desde que se inició el agente.',
  webSeed: 'Semilla web',
  failedFiles: (count: number) => (count === 1 ? '1 archivo falló' : `${count} archivos fallaron`),
  happened: {
    started: 'Iniciado',
    paused: 'En pausa',
    learnt: 'Metadatos recibidos',
    source: 'No se puede obtener el archivo .torrent del enlace magnet:',
    complete: 'Completado',
    failed: 'Error:',
    moved: 'Movido a',
    conflict: 'Conflicto de nombres:',
    disk: 'Error de disco:',
    ready: 'Disco disponible de nuevo',
    wrong: 'Una pieza no superó la verificación y se descargará de nuevo',
    banned: 'Par bloqueado:',
    answers: 'Tracker operativo:',
    silent: 'Error del tracker:',
  },
  answered: (name) => `respuesta de ${name}`,
  spare: 'tracker de reserva',
  asks: 'anunciando',
  next: (time) => `próximo anuncio en ${time}`,
}
