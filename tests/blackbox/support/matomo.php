<?php
// Runs in Matomo as its super user: `install` does the steps of its installer, and any other
// argument is a request to its reporting API, whose JSON is printed.

use Piwik\Access;
use Piwik\DbHelper;

require getenv('MATOMO') . '/vendor_config.php';
require PIWIK_INCLUDE_PATH . '/core/bootstrap.php';

(new Piwik\Application\Environment(null))->init();
$plugins = Piwik\Plugin\Manager::getInstance();
Access::getInstance()->setSuperUserAccess(true);

if ($argv[1] === 'install') {
    DbHelper::createTables();
    DbHelper::createAnonymousUser();
    DbHelper::recordInstallVersion();
    $plugins->loadActivatedPlugins();
    $plugins->installLoadedPlugins();
    $updater = new Piwik\Updater();
    $updater->updateComponents($updater->getComponentUpdates() ?? []);
    Piwik\Updater::recordComponentSuccessfullyUpdated('core', Piwik\Version::VERSION);
    foreach (['https://shop.example', 'https://other.example'] as $url) {
        Piwik\Plugins\SitesManager\API::getInstance()->addSite($url, [$url], startDate: '2020-01-01');
    }
} else {
    $plugins->loadActivatedPlugins();
    $reports = [];
    foreach (array_slice($argv, 1) as $query) {
        parse_str($query, $parameters);
        $reports[] = (new Piwik\API\Request($parameters + ['format' => 'json']))->process();
    }
    echo '[', implode(',', $reports), ']';
}
