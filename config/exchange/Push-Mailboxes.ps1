#Requires -Version 5.1
<#
.SYNOPSIS
Sends the addresses of all Exchange recipients to the relay's recipient lists.

.DESCRIPTION
Run it in the Exchange Management Shell, or after Connect-ExchangeOnline.
The environment variable HOLDFAST_API_KEY must hold a key with mailboxes_change.
If Exchange reports an error, or has nobody in one of the domains, nothing is sent.

.PARAMETER Url
The address of the control panel.

.PARAMETER Domain
The domains whose lists are replaced. Leave out their aliases.

.PARAMETER AlwaysAccepted
Further addresses, which Exchange lacks.

.PARAMETER DryRun
Only shows what would change.

.PARAMETER Force
Proceeds although over a fifth of a list would go. Never use it in a scheduled task.

.EXAMPLE
.\Push-Mailboxes.ps1 -Url https://panel.example.net -Domain example.org -DryRun
#>
[CmdletBinding()]
param(
    [Parameter(Mandatory)][ValidatePattern('^https://')][string] $Url,
    [Parameter(Mandatory)][string[]] $Domain,
    [string[]] $AlwaysAccepted = @(),
    [switch] $DryRun,
    [switch] $Force
)

Set-StrictMode -Version Latest
$ErrorActionPreference = 'Stop'
if (-not $env:HOLDFAST_API_KEY) { throw 'Put an API key into the environment variable HOLDFAST_API_KEY.' }
# Windows PowerShell may offer only TLS 1.0 by default.
[Net.ServicePointManager]::SecurityProtocol = [Net.ServicePointManager]::SecurityProtocol -bor [Net.SecurityProtocolType]::Tls12

[string] $api = $Url.TrimEnd('/') + '/api/v1'
[hashtable] $headers = @{ Authorization = "Bearer $($env:HOLDFAST_API_KEY.Trim())" }
[string] $customer = (Invoke-RestMethod -Uri "$api/me" -Headers $headers).customer
if (-not $customer) { throw 'This key belongs to staff. Use a key of your organization.' }

[object[]] $recipients = @(Get-Recipient -ResultSize Unlimited -ErrorAction Stop)
# Exchange Online lists Microsoft 365 groups only on request.
if (Get-Command -Name Get-UnifiedGroup -ErrorAction SilentlyContinue) {
    $recipients += @(Get-Recipient -ResultSize Unlimited -RecipientTypeDetails GroupMailbox -ErrorAction Stop)
}
[string[]] $proxies = @($recipients | ForEach-Object { $_.EmailAddresses } | ForEach-Object { "$_" })
[string[]] $found = @($proxies -like 'smtp:*' -replace '^smtp:')

# A scheduled task passes several values as one text.
[string[]] $names = @($Domain -split ',' | ForEach-Object { $_.Trim() })
foreach ($name in $names) {
    if (-not ($found -like "*@$name")) { throw "Exchange has no address of $name. Nothing was sent." }
}

[string[]] $failures = @()
foreach ($name in $names) {
    [string[]] $addresses = @(($found + @($AlwaysAccepted -split ',')) -like "*@$name")
    [hashtable] $request = @{
        Method      = 'Put'
        Uri         = "$api/customers/$customer/domains/$name/mailboxes?dry_run=$($DryRun.IsPresent)&force=$($Force.IsPresent)"
        Headers     = $headers + @{ 'If-Match' = '*' }
        ContentType = 'application/json'
        Body        = [Text.Encoding]::UTF8.GetBytes((ConvertTo-Json -InputObject @{ addresses = $addresses } -Compress))
    }
    try {
        [psobject] $plan = Invoke-RestMethod @request
        [string] $suffix = if ($plan.applied) { '' } else { " (dry run) $($plan.needs_force)" }
        Write-Output "${name}: $($plan.added_count) added, $($plan.removed_count) removed, $($plan.after) in all$suffix"
    }
    catch {
        $failures += "${name}: $_"
    }
}
if ($failures) { throw ($failures -join [Environment]::NewLine) }
